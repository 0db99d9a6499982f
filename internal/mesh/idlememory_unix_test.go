//go:build unix

package mesh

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

// idleTarget is how much memory an idle connection may use on one side, in bytes. Under TLS,
// package tls uses 16 KiB of its own.
var idleTarget = map[string]float64{"tcp": 24 << 10, "tls": 36 << 10}

// idleMemory opens n connections over loopback, makes a call on each and lets them become idle. It
// returns the bytes of heap and stacks that one connection uses on both sides together: at rest,
// and just after its call.
func idleMemory(l *harness, n int) (atRest, used float64) {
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
	used = inUse() - before
	for _, ep := range []*Endpoint{a, h.Endpoint} {
		now := ep.tick.Add(3)
		for _, c := range ep.open() {
			c.maintain(now)
		}
	}
	for _, ep := range []*Endpoint{a, h.Endpoint} {
		for _, c := range ep.open() {
			eventually(l, "small buffers", func() bool { return c.life.readBuffer.Load() <= minReadBuffer })
		}
	}
	atRest = inUse() - before
	call(l, conns[n-1], "echo", []byte("still there"))
	a.Close()
	h.Close()
	return atRest / float64(n), used / float64(n)
}

func inUse() float64 {
	for range 4 { // each one may halve the stacks
		runtime.GC()
	}
	debug.FreeOSMemory()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapInuse + m.StackInuse)
}

// TestIdleMemory checks the memory of an idle connection, over TCP and under TLS.
func TestIdleMemory(t *testing.T) {
	for name, target := range idleTarget {
		t.Run(name, func(t *testing.T) {
			l := &harness{t, networks(t)[name]()}
			atRest, used := idleMemory(l, testkit.Size(100, 400))
			t.Logf("%s: %.0f bytes for both sides of an idle connection, %.0f just after a call", name, atRest, used)
			if atRest > 2*target {
				t.Errorf("an idle connection takes %.0f bytes on both sides together, more than %.0f", atRest, 2*target)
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
				b.ReportMetric(atRest, "B/conn-both-sides")
				b.ReportMetric(atRest/2, "B/conn-per-side")
				b.ReportMetric(used, "B/conn-after-call")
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
