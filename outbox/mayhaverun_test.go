package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/rpc"
)

var (
	charge  = rpc.NewMethod[add, sum]("test.Charge")
	guarded = rpc.NewMethod[add, sum]("test.Guarded")
)

// TestMayHaveRun makes calls fail in handlers of each kind, on the box's own node and on another,
// and cancels, refuses and expires calls. Only a transactional handler leaves no effect.
func TestMayHaveRun(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	fail := func(_ context.Context, req *add) (*sum, error) { // the card is charged
		if req.Fail == "InvalidArgument" {
			return nil, rpc.Errorf(rpc.InvalidArgument, "as asked")
		}
		return nil, errors.New("as asked")
	}
	h.serve = func(m *machine) {
		charge.Handle(m.n, fail)
		guarded.Handle(m.box.Guard(m.n), fail)
	}
	h.cfg.BackoffMin, h.cfg.BackoffMax = time.Second, time.Second // no attempt runs while one is cancelled
	a := h.start("a")
	b := h.start("b")
	h.allHeld(a, b)
	for _, name := range []string{"a", "b"} {
		key := a.keyOf(name)
		for _, c := range []struct {
			m       rpc.Method[add, sum]
			handler string
			ran     bool
		}{{addMethod, "transactional", false}, {guarded, "guarded", true}, {charge, "plain", true}} {
			say := c.handler + " handler on " + name
			for _, fail := range []string{"Internal", "InvalidArgument"} {
				id, err := c.m.Enqueue(h.within(), a.box, &add{N: 1, Fail: fail}, rpc.Key(key))
				if err != nil {
					t.Fatal(err)
				}
				h.until("it has failed", func() error {
					if info := a.show(id); info.Handler == "" || info.Reason == "" {
						return fmt.Errorf("%+v", info)
					}
					return nil
				})
				if fail == "Internal" {
					if info, err := a.box.Cancel(h.within(), id); err != nil || info.MayHaveRun != c.ran ||
						strings.Contains(info.Reason, "may have been executed") != c.ran {
						t.Errorf("%s: cancelled: %+v, %v", say, info, err)
					}
				} else if _, err := a.await(id); !errors.Is(err, rpc.InvalidArgument) {
					t.Errorf("%s: %v", say, err)
				}
				if info := a.show(id); info.State != "dead" || info.MayHaveRun != c.ran || info.Handler != c.handler {
					t.Errorf("%s: %s: %+v", say, fail, info)
				}
			}
			id, err := c.m.Enqueue(h.within(), a.box, &add{N: 1, Fail: "Internal"}, rpc.Key(key), rpc.Timeout(100*time.Millisecond))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := a.await(id); !errors.Is(err, rpc.DeadlineExceeded) {
				t.Errorf("%s: %v", say, err)
			}
			info := a.show(id)
			// On a busy machine the call can expire before any handler has answered. An attempt
			// that is cut short may or may not have been sent.
			ran, cutShort := c.ran && info.Handler != "", strings.Contains(info.Reason, "no answer")
			if info.MayHaveRun != ran && (ran || !cutShort) {
				t.Errorf("%s: expired: %+v", say, info)
			}
		}
	}
	if got := h.sumOf(a, a.keyOf("b")); got != (sum{}) {
		t.Errorf("transactions that failed have left %+v", got)
	}
	before := a.box.List(0, nil)
	if err := a.box.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	a.crash()
	box, err := Open(a.dir, Config{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer box.Close()
	for i, info := range box.List(0, nil) {
		if info.MayHaveRun != before[i].MayHaveRun || info.Handler != before[i].Handler {
			t.Errorf("after a restart: %+v; was %+v", info, before[i])
		}
	}
}

// text is a log that can be read while it is written.
type text struct {
	mu sync.Mutex
	b  strings.Builder
}

func (s *text) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *text) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// TestPlainHandler makes durable calls to a plain handler. The box warns once and shows the kind.
func TestPlainHandler(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	var log text
	h.cfg.Logger = zerolog.New(&log)
	h.serve = func(m *machine) {
		charge.Handle(m.n, func(context.Context, *add) (*sum, error) { return &sum{}, nil })
		guarded.Handle(m.box.Guard(m.n), func(context.Context, *add) (*sum, error) { return &sum{}, nil })
	}
	a := h.start("a")
	for range 2 {
		for m, want := range map[*rpc.Method[add, sum]]string{&charge: "plain", &guarded: "guarded", &addMethod: "transactional"} {
			id, err := m.Enqueue(h.within(), a.box, &add{N: 1}, rpc.Key("k"))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := a.await(id); err != nil {
				t.Error(err)
			}
			if info := a.show(id); info.Handler != want || info.MayHaveRun || info.State != "done" {
				t.Errorf("%s: %+v", want, info)
			}
		}
	}
	if n := strings.Count(log.String(), "meet a plain handler"); n != 1 || !strings.Contains(log.String(), `"method":"test.Charge"`) {
		t.Errorf("%d warnings: %s", n, log.String())
	}
}
