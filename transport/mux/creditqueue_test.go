package mux

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// exhaustedFlow returns an outflow without credit, whose frames are discarded.
func exhaustedFlow(t *testing.T) *outflow {
	w, far, stop := writerPair(1<<30, 1<<30)
	w.stats = new(stats)
	t.Cleanup(func() {
		_ = stop()
		_ = far.Close()
	})
	return &outflow{out: w, limits: &peerLimits{window: 1 << 30, maxPart: wire.Chunk}, stallTimeout: time.Minute}
}

func TestGrantWakesOnlyTheFirstSender(t *testing.T) {
	f := exhaustedFlow(t)
	senders := make([]*sender, 100)
	for i := range senders {
		senders[i] = f.newSender(uint64(i + 1))
		f.enqueueLocked(senders[i], &f.longQueue, wire.Chunk)
	}
	woken := func() (indexes []int) {
		for i, s := range senders {
			if len(s.wake) > 0 {
				indexes = append(indexes, i)
			}
		}
		return indexes
	}
	_ = f.addCredit(0, wire.Chunk-1)
	same(t, "senders woken by too little credit", len(woken()), 0)
	_ = f.addCredit(0, 10*wire.Chunk)
	if got := woken(); len(got) != 1 || got[0] != 0 {
		t.Errorf("a grant has woken %v", got)
	}
	f.stopSender(senders[0], ErrStreamEnded)
	if got := woken(); len(got) != 2 || got[1] != 1 {
		t.Errorf("after the first has stopped, these are woken: %v", got)
	}
}

func TestWaitingBodiesCompleteInOrderAndLetShortMessagesPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := exhaustedFlow(t)
		done := make(chan int, 20)
		send := func(ctx context.Context, id, size int) {
			go func() {
				if _, err := f.sendBody(ctx, f.newSender(uint64(id)), make([]byte, size)); err == nil {
					done <- id
				}
			}()
			synctest.Wait()
		}
		canceled, cancel := context.WithCancel(t.Context())
		send(canceled, 100, 3*wire.Chunk)
		for id := 1; id <= 10; id++ {
			send(t.Context(), id, 3*wire.Chunk)
		}
		send(t.Context(), 99, 10)
		cancel()
		grant := func(credit uint64) {
			time.Sleep(10 * time.Second) // The last body waits for longer than the stall timeout.
			_ = f.addCredit(0, credit)
			synctest.Wait()
		}
		grant(10 + frameCost)
		same(t, "the first to complete", <-done, 99)
		for id := 1; id <= 10; id++ {
			for range 3 {
				grant(wire.Chunk + frameCost)
			}
			same(t, "completed bodies", len(done), 1)
			same(t, "the next to complete", <-done, id)
		}
	})
}

func TestStreamMessagesOutliveOtherUsesOfThePool(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(streamKinds())
	var streams sync.WaitGroup
	for i := range 4 {
		s := l.stream(c, "echo", nil)
		streams.Go(func() {
			defer s.Close()
			for j, size := range []int{10, 5000, wire.Chunk, wire.Chunk + 1, 300_000, 1, 70_000, 5000, 0, 300_000} {
				want := bytes.Repeat([]byte{byte(16*i + j + 1)}, size)
				if err := s.Send(want); err != nil {
					t.Error(err)
					return
				}
				got, err := s.Recv()
				overwriteReleased()
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("message %d of stream %d is damaged: %v", j, i, err)
				}
			}
		})
	}
	streams.Wait()
}
