package simnet

import (
	"fmt"
	"io"
	"maps"
	"net"
	"sync"
	"testing"
	"time"
)

// The loss and delay of the n-th packet or stream on a link do not depend on other traffic.
func TestOutcomeIndependentOfInterleaving(t *testing.T) {
	cfg := Config{Seed: 11, Link: Link{
		Latency: Pareto(time.Millisecond, 1.5), Loss: 0.2, Duplicate: 0.1, Reorder: 0.2, Jitter: 20 * time.Millisecond,
	}}
	first := arrivalTimes(t, cfg, []int{0, 1, 2, 3})
	for _, order := range [][]int{{3, 2, 1, 0}, {1, 3, 0, 2}} {
		if again := arrivalTimes(t, cfg, order); !maps.Equal(first, again) {
			t.Errorf("in the order %v: %d fates, which differ", order, len(again))
		}
	}
	cfg.Seed++
	if again := arrivalTimes(t, cfg, []int{0, 1, 2, 3}); maps.Equal(first, again) {
		t.Error("another seed, and the same fates")
	}
}

// arrivals records when each text was seen for the first time, the second time, and so on.
type arrivals struct {
	mu    sync.Mutex
	begun time.Time
	at    map[string]time.Duration
}

func (s *arrivals) see(what string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := 1; ; i++ {
		key := fmt.Sprintf("%s, %d", what, i)
		if _, ok := s.at[key]; !ok {
			s.at[key] = time.Since(s.begun)
			return
		}
	}
}

// arrivalTimes runs four senders, started in the given order, and returns when everything arrived.
func arrivalTimes(t *testing.T, cfg Config, order []int) map[string]time.Duration {
	t.Helper()
	seen := arrivals{at: map[string]time.Duration{}}
	runTestNet(t, cfg, func(w *testNet) {
		seen.begun = time.Now()
		a, b, c, l := w.packets(w.a), w.packets(w.b), w.packets(w.c), w.listen(w.a)
		var receivers, senders sync.WaitGroup
		for _, p := range []net.PacketConn{a, b, c} {
			receivers.Go(func() { seePackets(&seen, p) })
		}
		receivers.Go(func() { seeStreams(&seen, l) })
		tasks := []func(){
			func() { w.postMany(a, b, "a to b") },
			func() { w.postMany(c, b, "c to b") },
			func() { w.postMany(b, a, "b to a") },
			func() { w.dialMany(w.b, l) },
		}
		for _, i := range order {
			senders.Go(tasks[i])
		}
		senders.Wait()
		advance(3 * time.Minute) // until the last arrival
		for _, end := range []io.Closer{a, b, c, l} {
			_ = end.Close()
		}
		receivers.Wait()
	})
	return seen.at
}

func (w *testNet) postMany(p, to net.PacketConn, text string) {
	for i := range 200 {
		w.post(p, to, fmt.Sprintf("%s %d", text, i))
	}
}

func (w *testNet) dialMany(from *Stack, l net.Listener) {
	for i := range 30 {
		c, err := from.Dial(w.Context(), l.Addr().String())
		if err != nil {
			w.Error(err)
			return
		}
		w.send(c, fmt.Sprintf("%3d", i))
		w.send(c, "end")
		_ = c.Close()
	}
}

func seePackets(seen *arrivals, p net.PacketConn) {
	b := make([]byte, 100)
	for {
		n, _, err := p.ReadFrom(b)
		if err != nil {
			return
		}
		seen.see(string(b[:n]))
	}
}

func seeStreams(seen *arrivals, l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		b := make([]byte, 3)
		_, _ = io.ReadFull(c, b)
		what := "stream " + string(b)
		seen.see(what)
		_, _ = io.ReadFull(c, b)
		seen.see(what + " " + string(b))
		_ = c.Close()
	}
}
