package simnet

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"
)

// Nothing passes a cut. Once it heals, everything arrives at the next retransmission: 200 ms after
// the first try, then 600, 1400 and so on.
func TestCut(t *testing.T) {
	for _, c := range []struct{ healed, then time.Duration }{
		{50 * time.Millisecond, 150 * time.Millisecond},
		{200 * time.Millisecond, 0},
		{201 * time.Millisecond, 399 * time.Millisecond},
		{10 * time.Second, 2600 * time.Millisecond}, // 12.6 s
	} {
		runTestNet(t, slowLink, func(w *testNet) {
			near, far := w.connect(w.a, w.b)
			w.send(near, "before")
			heal := w.cut(w.a, w.b)
			w.send(near, "one ")
			w.expectRead(far, "before", oneWay) // it was in flight
			w.send(far, "back")                 // the other direction is open
			w.expectRead(near, "back", oneWay)
			w.expectNoData(far, c.healed-2*oneWay)
			w.send(near, "two")
			heal()
			w.expectRead(far, "one two", c.then+oneWay)
			w.idle(near, far)
		})
	}
}

// A second cut before the retransmission does not hold back data that is already on its way. Data
// written after that waits for its own retransmission.
func TestCutAgain(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		heal := w.cut(w.a, w.b)
		w.send(near, "a")
		heal()
		heal = w.cut(w.a, w.b)
		w.send(near, "b")
		w.expectRead(far, "a", oneWay)
		w.expectNoData(far, time.Second)
		heal()
		w.expectRead(far, "b", 1400*time.Millisecond-time.Second-oneWay+oneWay)
		heal() // a second call does nothing
	})
}

// The end of a stream arrives after the cut has healed, and after the data written before it.
func TestCloseBehindCut(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		heal := w.cut(w.a, w.b)
		w.send(near, "bye")
		_ = near.Close()
		w.expectNoData(far, time.Second)
		heal()
		w.expectRead(far, "bye", 400*time.Millisecond+oneWay)
		w.expectReadError(far, io.EOF, 0)
		_ = far.Close()
		w.idle(near, far)
	})
}

// No answer passes a cut, not even a reset from the kernel.
func TestNoResetThroughCut(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		for _, cuts := range [][2]*Stack{{w.a, w.b}, {w.b, w.a}} {
			near, far := w.connect(w.a, w.b)
			heal := w.cut(cuts[0], cuts[1])
			_ = far.Close()
			advance(time.Second)
			w.send(near, "to nobody")
			advance(time.Minute)
			w.send(near, "still to nobody")
			heal()
			advance(time.Minute)
			w.expectWriteError(near, reset)
			_ = near.Close()
			w.idle(near, far)
		}
	})
}

func TestKillClosesAnIdleStream(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.send(far, "last words")
		w.b.host.Kill()
		w.expectReadError(far, net.ErrClosed, 0)
		w.expectRead(near, "last words", oneWay)
		w.expectReadError(near, io.EOF, 0)
		w.expectDialError(w.Context(), w.a, "10.0.0.2:7", errRefused, 2*oneWay)
		if w.b.host.Running() || w.net.Reaches(w.a.host, w.b.host) {
			w.Error("it runs")
		}
	})
}

// leaveUnread sends a byte that nobody reads, so that the receiver's exit resets the stream.
func (w *testNet) leaveUnread(c net.Conn) {
	w.send(c, "?")
	time.Sleep(oneWay)
}

func TestKillResetsAStreamWithUnreadData(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, _ := w.connect(w.a, w.b)
		w.leaveUnread(near)
		w.b.host.Kill()
		w.expectReadError(near, reset, oneWay)
		w.expectWriteError(near, reset)
	})
}

func TestRejectingLinks(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		set := func(apply func(*Link)) RuleID {
			return w.net.AddRule(Rule{Match: func(*Host, *Host) bool { return true }, Apply: apply})
		}
		near, far := w.connect(w.a, w.b)
		w.net.Close(w.a.host, w.b.host)
		w.expectReadError(near, io.EOF, 0)
		w.expectReadError(far, io.EOF, 0)

		addr := w.listen(w.b).Addr().String()
		rule := set(func(l *Link) { l.CloseDials = true })
		accepted, err := w.a.Dial(w.Context(), addr)
		if err != nil {
			w.Fatal(err)
		}
		w.expectReadError(accepted, io.EOF, oneWay)
		w.net.RemoveRule(rule)

		near, far = w.connect(w.b, w.a)
		set(func(l *Link) { l.RefuseDials, l.ResetStreams = true, true })
		w.expectDialError(w.Context(), w.a, addr, errRefused, oneWay)
		w.send(near, "x")
		w.expectReadError(near, reset, oneWay)
		w.expectNoData(far, time.Minute)
	})
}

// Otherwise one connection would outlive a fault that has closed all others.
func TestDialInFlightIsRefused(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		addr := w.listen(w.b).Addr().String()
		refuse := Rule{Match: func(*Host, *Host) bool { return true }, Apply: func(l *Link) { l.RefuseDials = true }}
		time.AfterFunc(oneWay/2, func() { w.net.AddRule(refuse) })
		w.expectDialError(w.Context(), w.a, addr, errRefused, 2*oneWay)
	})
}

// If a reset is lost in a cut, the peer learns of the exit when it sends something after the cut has healed.
func TestKillBehindCut(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, _ := w.connect(w.a, w.b)
		w.leaveUnread(near)
		heal := w.cut(w.b, w.a)
		w.b.host.Kill()
		w.expectNoData(near, time.Minute)
		heal()
		w.expectNoData(near, time.Minute)
		w.send(near, "anybody?")
		w.expectReadError(near, reset, 2*oneWay)
	})
}

// Peers of a powered-off machine learn nothing until it is up again.
func TestPowerOff(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		waiting, err := w.a.Dial(w.Context(), w.listen(w.b).Addr().String()) // no process accepts it
		if err != nil {
			w.Fatal(err)
		}
		w.send(far, "last words")
		w.send(near, "under way")
		w.b.host.PowerOff()
		w.expectRead(near, "last words", oneWay)
		w.expectNoData(near, time.Minute)
		w.expectNoData(waiting, time.Minute)
		w.expectDialError(w.within(time.Minute), w.a, "10.0.0.2:7", os.ErrDeadlineExceeded, time.Minute)
		w.b.host.Boot()
		// "under way" was retransmitted all the time, most recently after 222.2 s.
		w.expectReadError(near, reset, 222200*time.Millisecond-oneWay-3*time.Minute+2*oneWay)
		w.expectWriteError(near, reset)
		w.expectWriteError(waiting, reset)
		w.expectDialError(w.Context(), w.a, "10.0.0.2:7", errRefused, 2*oneWay)
		_, _ = near.Close(), waiting.Close()
		w.idle(near, waiting)
	})
}

// Data is not retransmitted if its process closed the stream before the machine lost power.
func TestNoRetransmitAfterPowerOff(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		heal := w.cut(w.b, w.a)
		w.send(far, "behind the cut")
		_ = far.Close()
		w.b.host.PowerOff()
		w.b.host.Boot()
		heal()
		w.expectNoData(near, time.Hour)
		_ = near.Close()
		advance(time.Hour)
		w.idle(near, far)
	})
}

// A host that moved answers at its new address, and nothing answers at the old one.
func TestMove(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		p, q := w.packets(w.a), w.packets(w.b)
		near, _ := w.connect(w.a, w.b)
		w.b.host.PowerOff()
		w.b.host.Move(netip.MustParseAddr("10.0.1.2"))
		b := w.b.host.Boot()
		if got := b.Host().Addr().String(); got != "10.0.1.2" {
			w.Errorf("its address is %s", got)
		}
		w.expectDialError(w.within(time.Minute), w.a, "10.0.0.2:7", os.ErrDeadlineExceeded, time.Minute)
		w.expectDialError(w.Context(), w.a, "10.0.1.2:7", errRefused, 2*oneWay)
		w.send(near, "to the old address")
		w.expectNoData(near, time.Hour) // not even a reset
		w.post(p, q, "to the old address")
		if _, err := b.Listen(w.Context(), "10.0.0.2:7"); !errors.Is(err, errNotHere) {
			w.Errorf("listening at the old address: %v", err)
		}
		again := w.packets(b)
		w.post(p, again, "new")
		if texts, _ := w.drain(again); len(texts) != 1 || texts[0] != "new" {
			w.Errorf("%q", texts)
		}
		_ = near.Close()
	})
}

func TestHalfOpen(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.send(near, "arrived")
		advance(2 * oneWay)
		w.send(near, "under way")
		w.net.HalfOpen(w.a.host, w.b.host)
		w.expectRead(far, "arrived", 0)
		w.send(near, "into the void")
		w.send(far, "into the void")
		w.expectNoData(near, time.Minute)
		w.expectNoData(far, time.Minute)
		_ = near.Close() // the other end does not learn of this either
		w.expectNoData(far, time.Minute)
		w.a.host.Kill()
		w.expectNoData(far, time.Minute)
		_ = far.SetWriteDeadline(time.Now().Add(time.Minute))
		if n, err := far.Write(make([]byte, pipeCapacity)); n != pipeCapacity-len("into the void") || !isTimeout(err) {
			w.Errorf("wrote %d, %v", n, err)
		}
		w.a.host.Boot()
		fresh, back := w.connect(w.c, w.b) // other hosts are not affected
		w.send(fresh, "new")
		w.expectRead(back, "new", oneWay)
	})
}

func TestReset(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		other, end := w.connect(w.c, w.b)
		var wg sync.WaitGroup
		wg.Go(func() { w.expectReadError(near, reset, time.Second) })
		wg.Go(func() {
			if _, err := near.Write(make([]byte, 2*pipeCapacity)); !errors.Is(err, reset) {
				w.Errorf("write: %v", err)
			}
		})
		advance(time.Second)
		w.net.Reset(w.b.host, w.a.host)
		wg.Wait()
		w.send(other, "x")
		w.expectRead(end, "x", oneWay)
		if err := errors.Join(near.Close(), far.Close()); err != nil {
			w.Error(err)
		}
		w.idle(near, far)
	})
}

// A reset does not overtake what was written before it.
func TestResetComesLast(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.leaveUnread(near)
		w.send(far, "slow")
		w.net.AddRule(Rule{Match: func(*Host, *Host) bool { return true }, Apply: func(l *Link) { l.Latency = Dist{} }})
		w.b.host.Kill()
		w.expectRead(near, "slow", oneWay)
		w.expectReadError(near, reset, 1)
	})
}

// A segment that awaits retransmission does not keep the line busy until then.
func TestRetransmissionLeavesLineFree(t *testing.T) {
	runTestNet(t, Config{Link: Link{Bandwidth: 1_000_000}}, func(w *testNet) {
		near, _ := w.connect(w.a, w.b)
		heal := w.cut(w.a, w.b)
		w.send(near, "x")
		advance(10 * time.Second)
		heal() // the next retransmission is 2.6 s away
		other, end := w.connect(w.a, w.b)
		w.send(other, "y")
		w.expectRead(end, "y", 2*time.Microsecond)
	})
}
