package inspectcmd

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/cmd/cli"
	"github.com/meshnode/meshnode/internal/cmd/clitest"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
)

// awaitStop keeps waiting while a node drops connections or is frozen, and returns once the port is
// free.
func TestAwaitStopWaitsForPortRelease(t *testing.T) {
	t.Parallel()
	for name, handle := range map[string]func(net.Conn){
		"drops connections": func(c net.Conn) { _ = c.Close() },
		"frozen":            func(net.Conn) {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			var accepted atomic.Int32
			go func() {
				for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
					defer c.Close() // the process exits when the listener closes
					accepted.Add(1)
					handle(c)
				}
			}()
			a := &cli.App{Addr: ln.Addr().String()}
			result := make(chan error, 1)
			go func() { result <- awaitStop(t.Context(), a, &adminrpc.PingReply{Node: "a", Boot: "1"}, time.Minute) }()
			clitest.WaitFor(t, func() bool { return accepted.Load() > 1 || len(result) > 0 })
			if len(result) > 0 {
				t.Fatalf("returned while the port was in use: %v", <-result)
			}
			_ = ln.Close()
			if err := <-result; err != nil {
				t.Error(err)
			}
		})
	}
}
