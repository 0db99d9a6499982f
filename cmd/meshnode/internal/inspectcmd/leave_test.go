package inspectcmd

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/clitest"
	"github.com/meshnode/meshnode/node"
)

// awaitStop keeps waiting while a node drops connections or is frozen, and returns once the port is
// free.
func TestAwaitStopWaitsForPortRelease(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]func(net.Conn){
		"turned away": func(c net.Conn) { _ = c.Close() },
		"frozen":      func(c net.Conn) { t.Cleanup(func() { _ = c.Close() }) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			var came atomic.Int32
			go func() {
				for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
					came.Add(1)
					answer(c)
				}
			}()
			a := &cli.App{Addr: ln.Addr().String()}
			ended := make(chan error, 1)
			go func() { ended <- awaitStop(t.Context(), a, &node.PingReply{Node: "a", Boot: "1"}, time.Minute) }()
			clitest.WaitFor(t, func() bool { return came.Load() > 1 || len(ended) > 0 })
			if len(ended) > 0 {
				t.Fatalf("it ended while the port was taken: %v", <-ended)
			}
			_ = ln.Close()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
}
