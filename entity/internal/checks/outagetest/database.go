package outagetest

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const (
	databaseRate = 300 // calls per second
	// slowDelay is added in each direction. A call needs several round trips.
	slowDelay = 400 * time.Millisecond
)

// Database is a real server.
type Database struct {
	Addr string
	// Open returns a connection to a store on the server, which it reaches at addr.
	Open   func(t *testing.T, addr string) store.Store
	Freeze func() (thaw func())
	Stop   func()
	Start  func()
}

// RunDatabase freezes, stops and slows a database, each in a subtest of about a minute.
func RunDatabase(t *testing.T, db Database) {
	run := func(t *testing.T, addr string, outage func() (repair func())) {
		r := Run(t, Scenario{Open: func() store.Store { return db.Open(t, addr) }, Break: outage, Rate: databaseRate})
		testkit.TargetAtMost(t, "the time to full goodput", r.Recovery, MaxRecovery)
		testkit.TargetAtMost(t, "the reason for an unready node", r.Unready, "")
	}
	t.Run("Frozen", func(t *testing.T) { run(t, db.Addr, db.Freeze) })
	t.Run("Stopped", func(t *testing.T) {
		run(t, db.Addr, func() func() {
			db.Stop()
			return db.Start
		})
	})
	t.Run("Slow", func(t *testing.T) {
		p := startProxy(t, db.Addr)
		run(t, p.addr, func() func() {
			p.slow.Store(true)
			return func() { p.slow.Store(false) }
		})
	})
}

// proxy forwards connections until its test ends.
type proxy struct {
	addr string
	slow atomic.Bool // each read waits for slowDelay
}

func startProxy(t *testing.T, target string) *proxy {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{addr: l.Addr().String()}
	ctx, cancel := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		_ = l.Close()
		workers.Wait()
	})
	workers.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			workers.Go(func() { p.forward(ctx, server, client) })
			workers.Go(func() { p.forward(ctx, client, server) })
		}
	})
	return p
}

// forward closes to when from or ctx ends.
func (p *proxy) forward(ctx context.Context, to, from net.Conn) {
	defer to.Close()
	detach := context.AfterFunc(ctx, func() { _ = from.Close() })
	defer detach()
	buf := make([]byte, 256<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		if p.slow.Load() {
			pause.Sleep(ctx, slowDelay)
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}
