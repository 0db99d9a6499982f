package entity_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

// A message is given up after one run if its handler produces a value that cannot be stored or sent. It is retried
// if only the code is at fault.
func TestMessageWithUnstorableResultIsNotRetried(t *testing.T) {
	type note struct {
		Value any
		Title string
	}
	type request struct{ Case, Other string }
	kind := entity.New[note]("note")
	entity.NewIndex(kind, "title", 1, func(n *note) (string, bool) {
		if n.Title == "panic" {
			panic("a bug")
		}
		return n.Title, true
	})
	rows := entity.NewMap[any](kind, "rows")
	events := entity.NewEvents[any](kind)
	write := entity.NewMethod[request, any](kind, "Write")
	transact := entity.NewMethod[request, any](kind, "Transact", entity.Participants(kind, "Other"))

	var unencodable any = make(chan int)
	var large any = strings.Repeat("x", store.MaxTxnSize+1)
	type handler func(ctx *entity.Context, n *note, reply *any) error
	permanent := map[string]handler{
		"large state":       func(_ *entity.Context, n *note, _ *any) error { n.Value = large; return nil },
		"unencodable state": func(_ *entity.Context, n *note, _ *any) error { n.Value = unencodable; return nil },
		"lossy state":       func(_ *entity.Context, n *note, _ *any) error { n.Value = note{}; return nil },
		"long index value":  func(_ *entity.Context, n *note, _ *any) error { n.Title = strings.Repeat("x", 600); return nil },
		"large reply":       func(_ *entity.Context, _ *note, reply *any) error { *reply = large; return nil },
		"unencodable reply": func(_ *entity.Context, _ *note, reply *any) error { *reply = unencodable; return nil },
		"large row":         func(ctx *entity.Context, _ *note, _ *any) error { return rows.Set(ctx, "k", large) },
		"unencodable row":   func(ctx *entity.Context, _ *note, _ *any) error { return rows.Set(ctx, "k", unencodable) },
		"large event":       func(ctx *entity.Context, _ *note, _ *any) error { return events.Publish(ctx, &large) },
		"unencodable event": func(ctx *entity.Context, _ *note, _ *any) error { return events.Publish(ctx, &unencodable) },
	}
	retried := map[string]handler{
		"index panics": func(_ *entity.Context, n *note, _ *any) error { n.Title = "panic"; return nil },
		"own error":    func(*entity.Context, *note, *any) error { return errors.New("a bug") },
	}

	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		n := h.start("a")
		var runs atomic.Int64
		write.Handle(h.host, func(ctx *entity.Context, state *note, req *request) (*any, error) {
			runs.Add(1)
			handle := permanent[req.Case]
			if handle == nil {
				handle = retried[req.Case]
			}
			reply := new(any)
			return reply, handle(ctx, state, reply)
		})
		transact.Handle(h.host, func(ctx *entity.Context, _ *note, req *request) (*any, error) {
			return write.Call(ctx, nil, req.Other, req)
		})
		time.Sleep(time.Second) // announce the kind

		wantRuns := func(name string, want int64) {
			for _, method := range []entity.Method[note, request, any]{write, transact} {
				runs.Store(0)
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				id, err := method.Send(ctx, n, name, &request{Case: name, Other: "other"})
				if err == nil {
					_, err = method.Await(ctx, n, id)
				}
				cancel()
				if err == nil || errors.Is(err, rpc.DeadlineExceeded) || runs.Load() != want {
					t.Errorf("%s in %s: %.200v after %d runs; want a dead letter after %d", name, method.Name(), err, runs.Load(), want)
				}
			}
		}
		for name := range permanent {
			wantRuns(name, 1)
		}
		for name := range retried {
			wantRuns(name, 12)
		}
	})
}
