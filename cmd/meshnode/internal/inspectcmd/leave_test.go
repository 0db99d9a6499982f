package main

import (
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
)

// A node that turns callers away, or is frozen, has not stopped. It has stopped once its port is
// free.
func TestAwaitStopWaitsForThePort(t *testing.T) {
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
			a := &app{addr: ln.Addr().String()}
			ended := make(chan error, 1)
			go func() { ended <- a.awaitStop(t.Context(), &node.PingReply{Node: "a", Boot: "1"}, time.Minute) }()
			waitFor(t, func() bool { return came.Load() > 1 || len(ended) > 0 })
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

// Once leave --wait has returned, another process can use the port and the data directory.
func TestLeaveWaitAndRunAgain(t *testing.T) {
	args := []string{"run", "--name", "a", "--bootstrap", "--profile", "local", "--log-format", "json", "--data-dir", filepath.Join(t.TempDir(), "data")}
	addr := "127.0.0.1:0"
	for life := range 3 {
		n := start(t, append(args[:len(args):len(args)], "--bind", addr)...)
		waitFor(t, func() bool { return logged(n.errOut.String(), "ready", "time") != "" || len(n.ended) > 0 })
		if len(n.ended) > 0 {
			t.Fatalf("life %d: %s", life, n.errOut.String())
		}
		addr = n.running(t)
		if out := succeeds(t, "leave", "--wait", "--addr", addr); out != "a has stopped\n" {
			t.Errorf("leave printed %q", out)
		}
	}
}
