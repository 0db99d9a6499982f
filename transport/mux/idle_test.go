package mux

import (
	"context"
	"io"
	"strconv"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestCallerIsNotIdle checks that a connection on which only one side makes calls is not idle. It
// must end as idle only when neither side calls.
func TestCallerIsNotIdle(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, memnet.New(1000)}
		h := l.host(Config{Name: "b", Handler: echo{}, Limits: Limits{IdleTimeout: time.Hour}})
		ep := l.endpoint(Config{Limits: Limits{IdleTimeout: time.Minute}})
		c := l.dial(ep, h)
		for range 10 {
			time.Sleep(30 * time.Second)
			same(t, "echo", string(call(t, c, "echo", []byte("x"))), "x")
		}
		same(t, "idle ends", ep.stats.get(connsIdled), 0)
		time.Sleep(2 * time.Minute)
		same(t, "idle ends of what nobody uses", ep.stats.get(connsIdled), 1)
		receive(t, "end", c.Closed())
		same(t, "pings without an answer", ep.stats.get(keepaliveTimeouts), 0)
	})
}

// TestStreamStatusIsOneFrame checks that a stream's status is never sent in parts, because data
// frames would count as messages. A status that is too long must fail its own stream only.
func TestStreamStatusIsOneFrame(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		c, _ := l.pair(methods{
			"echo": echo{}.ServeCall,
			"m": func(in *Incoming) {
				in.Stream().Accept()
				n, _ := strconv.Atoi(string(in.Body))
				_ = in.Reply(codeInternal, nil, make([]byte, n))
			},
		})
		same(l, "code", statusOf(l, c, wire.MaxInline), codeInternal)
		same(l, "code of a long one", statusOf(l, c, wire.MaxInline+1), codeResourceExhausted)
		same(l, "echo", string(call(l, c, "echo", []byte("x"))), "x")
	})
}

// statusOf opens a stream whose status has a body of n bytes, and returns the status code.
func statusOf(l *harness, c *Conn, n int) uint64 {
	l.Helper()
	s, refusal, err := c.Open(context.Background(), &Request{Method: "m", Body: []byte(strconv.Itoa(n))})
	if err != nil || refusal != nil {
		l.Fatalf("open: %v, %v", refusal, err)
	}
	defer s.Close()
	if _, err := s.Recv(); err != io.EOF {
		l.Errorf("received %v, want the end", err)
	}
	r, err := s.Status()
	if err != nil {
		l.Fatal(err)
	}
	if r.Code == codeInternal {
		same(l, "length of the status", len(r.Body), n)
	}
	return r.Code
}
