//go:build unix

package mux

import (
	"context"
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// footprint is what the process holds, or one connection on both sides together.
type footprint struct {
	bytes      float64 // heap and stacks, with the gaps in the heap
	live       float64 // bytes of live objects on the heap
	goroutines float64
}

// idleMemory opens n connections over loopback, makes a call on each and lets them become idle. It
// returns the footprint of one connection: at rest, and just after its call.
func idleMemory(l *harness, n int) (atRest, used footprint) {
	l.Helper()
	limits := Limits{Keepalive: time.Hour, IdleTimeout: -1} // the test calls maintain itself
	h := l.host(Config{Name: "b", Handler: echo{}, Limits: limits})
	a := l.endpoint(Config{Name: "a", Limits: limits})
	l.dial(a, h).Close() // allocates what all connections share
	before := inUse()
	conns := make([]*Conn, n)
	var wg sync.WaitGroup
	for part := range 8 {
		wg.Go(func() {
			for i := part; i < n; i += 8 {
				c, err := a.Dial(context.Background(), h.addr, "b")
				if err != nil {
					l.Errorf("connection %d: %v", i, err)
					return
				}
				conns[i] = c
				call(l, c, "echo", make([]byte, 3000))
			}
		})
	}
	wg.Wait()
	if l.Failed() {
		l.FailNow()
	}
	used = inUse().each(n, before)
	for _, ep := range []*Endpoint{a, h.Endpoint} {
		now := ep.tick.Add(3)
		for _, c := range ep.openConns() {
			c.upkeep.run(now)
		}
	}
	for _, ep := range []*Endpoint{a, h.Endpoint} {
		for _, c := range ep.openConns() {
			testkit.Eventually(l, waitTimeout, "small buffers", func() bool { return c.upkeep.readBuffer.Load() <= minReadBuffer })
		}
	}
	atRest = inUse().each(n, before)
	call(l, conns[n-1], "echo", []byte("still there"))
	a.Close()
	h.Close()
	return atRest, used
}

// each returns what one of n connections has added since before.
func (f footprint) each(n int, before footprint) footprint {
	return footprint{
		bytes:      (f.bytes - before.bytes) / float64(n),
		live:       (f.live - before.live) / float64(n),
		goroutines: (f.goroutines - before.goroutines) / float64(n),
	}
}

func inUse() footprint {
	for range 4 { // each one may halve the stacks
		runtime.GC()
	}
	debug.FreeOSMemory()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return footprint{float64(m.HeapInuse + m.StackInuse), float64(m.HeapAlloc), float64(runtime.NumGoroutine())}
}

// An idle connection holds little on the heap, and one goroutine on each side. The total is left to
// BenchmarkIdleConns: gaps in the heap depend on earlier tests, and -race doubles the stacks.
func TestIdleMemory(t *testing.T) {
	for name, limit := range map[string]float64{"tcp": 10 << 10, "tls": 32 << 10} {
		t.Run(name, func(t *testing.T) {
			l, n := &harness{t, networks(t)[name]()}, testkit.Size(100, 400)
			idleMemory(l, n) // The runtime reuses the descriptors of ended goroutines, so a first result depends on earlier tests.
			atRest, used := idleMemory(l, n)
			t.Logf("%.0f bytes live at rest, %.0f just after a call", atRest.live, used.live)
			if atRest.live > limit {
				t.Errorf("an idle connection holds %.0f bytes on both sides together, more than %.0f", atRest.live, limit)
			}
			if atRest.goroutines >= 3 { // a few workers that all share come on top of the two
				t.Errorf("an idle connection has %.1f goroutines, want 2", atRest.goroutines)
			}
		})
	}
}

// BenchmarkIdleConns reports how much memory one of 10,000 idle connections uses. If the limit of
// open files is lower, it opens as many connections as that allows.
func BenchmarkIdleConns(b *testing.B) {
	for _, name := range []string{"tcp", "tls"} {
		b.Run(name, func(b *testing.B) {
			n := min(10_000, openFiles()/2-100)
			for b.Loop() {
				atRest, used := idleMemory(&harness{b, networks(b)[name]()}, n)
				b.ReportMetric(float64(n), "conns")
				b.ReportMetric(atRest.bytes, "B/conn-both-sides")
				b.ReportMetric(atRest.bytes/2, "B/conn-per-side")
				b.ReportMetric(used.bytes, "B/conn-after-call")
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

// openFiles raises the limit of open files as far as possible and returns it.
func openFiles() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 1000
	}
	more := syscall.Rlimit{Cur: max(limit.Max, 1<<15), Max: max(limit.Max, 1<<15)}
	if syscall.Setrlimit(syscall.RLIMIT_NOFILE, &more) == nil { // only root may do this
		return int(min(more.Max, 1<<20))
	}
	limit.Cur = limit.Max
	_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	return int(min(limit.Max, 1<<20))
}
