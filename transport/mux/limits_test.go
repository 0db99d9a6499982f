package mux

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/wire"
)

// A connection that declares large requests and never sends them uses only its own share of
// MaxIncomplete.
func TestIncompleteShare(t *testing.T) {
	l := &harness{t, memnet.New(64 << 10)}
	const body = 100_000
	h := l.host(Config{Name: "b", Handler: echo{}, Limits: Limits{MaxBody: body, MaxIncomplete: 8 * body}})
	greedy := l.rawClient(h)
	for i := range uint64(8) {
		greedy.write(partsCall(2*i+1, body))
	}
	for range 6 { // a quarter of 8 is 2
		_, head, _ := greedy.next()
		same(t, "code", head.Code, codeResourceExhausted)
	}
	counts(t, h.Endpoint, callsOverLimit, 6)
	same(t, "reserved", h.incomplete.Load(), 2*body)
	other := l.dial(l.endpoint(Config{}), h)
	same(t, "others", len(call(t, other, "echo", make([]byte, body))), body)
	_ = greedy.nc.Close()
	testkit.Eventually(t, waitTimeout, "what was reserved", func() bool { return h.incomplete.Load() == 0 })
}

// TestCloseRacesWithRecv calls Close while other goroutines are in Recv and Send. Both must return,
// and no unread byte may still count against the connection.
func TestCloseRacesWithRecv(t *testing.T) {
	r := seeded(t)
	overAllParallel(t, func(l *harness) {
		c, _ := l.pair(methods{"echo": streamEcho})
		for range 100 {
			s, refusal, err := c.Open(context.Background(), &Request{Method: "echo", Meta: wire.Meta{Partition: wire.NoPartition}})
			if err != nil || refusal != nil {
				l.Fatal(err, refusal)
			}
			ended := make(chan error, 2)
			go func() {
				for {
					if _, err := s.Recv(); err != nil {
						ended <- err
						return
					}
				}
			}()
			go func() {
				for {
					if err := s.Send([]byte("message")); err != nil {
						ended <- err
						return
					}
				}
			}()
			for range r.IntN(300) {
				_ = c.Err() // give the others a moment
			}
			s.Close()
			s.Close()
			for range 2 {
				if err := receive(l, "end", ended); errors.Is(err, io.EOF) {
					l.Error("a closed stream ended well")
				}
			}
			if _, err := s.Recv(); err == nil {
				l.Error("a closed stream gives messages")
			}
		}
		testkit.Eventually(l, waitTimeout, "an account of nothing", func() bool { return c.pool.lent.Load() == 0 })
	})
}
