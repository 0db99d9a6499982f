package telemetrytest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// conflictingStore reports a conflict for the next commit once armed is set.
type conflictingStore struct {
	store.Store
	armed atomic.Bool
}

func (s *conflictingStore) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	if len(txns) == 1 && len(txns[0].Changes) > 1 && s.armed.Swap(false) {
		return []store.Outcome{{Err: store.ErrConflict, Now: time.Now()}}, nil
	}
	return s.Store.Commit(ctx, txns)
}

type pairRequest struct {
	Other string
	Work  time.Duration // negative to fail
}

// pairs is two traced nodes. Both and Read call Work and Get on a participant.
type pairs struct {
	counters
	work  entity.Method[int, time.Duration, int]
	both  entity.Method[int, pairRequest, int]
	read  entity.Query[int, pairRequest, int]
	store conflictingStore
}

func startPairs(t *testing.T) *pairs {
	spans := tracetest.NewSpanRecorder()
	cluster := tracedCluster(t, spans)
	kind := entity.New[int]("pair")
	get, other := entity.NewQuery[struct{}, int](kind, "Get"), entity.Participants(kind, "Other")
	p := &pairs{
		work: entity.NewMethod[time.Duration, int](kind, "Work"), both: entity.NewMethod[pairRequest, int](kind, "Both", other),
		read: entity.NewQuery[pairRequest, int](kind, "Read", other), store: conflictingStore{Store: store.NewMemory()},
	}
	cluster.Setup = func(n *node.Node) {
		host := entity.NewHost(n, entity.WithStore(&p.store))
		get.Handle(host, func(_ *entity.Context, count *int, _ *struct{}) (*int, error) { return count, nil })
		p.work.Handle(host, func(_ *entity.Context, count *int, d *time.Duration) (*int, error) {
			if *d < 0 {
				return nil, rpc.Errorf(rpc.NotFound, "no such work")
			}
			time.Sleep(*d)
			*count++
			return count, nil
		})
		p.both.Handle(host, func(ctx *entity.Context, _ *int, r *pairRequest) (*int, error) {
			return p.work.Call(ctx, nil, r.Other, &r.Work)
		})
		p.read.Handle(host, func(ctx *entity.Context, _ *int, r *pairRequest) (*int, error) {
			return get.Call(ctx, nil, r.Other, nil)
		})
	}
	p.Node, p.spans = cluster.Start("a"), spans
	cluster.Start("b")
	cluster.Agree()
	time.Sleep(time.Second) // until the nodes have read the store's clock
	return p
}

func (p *pairs) keyAt(owner string) string {
	for i, table := 0, p.TableOf("pair"); ; i++ {
		if key := fmt.Sprint(i); table.Owners(table.Partition(key), 1, nil)[0] == owner {
			return key
		}
	}
}

// expectSteps checks the children of a method's latest server span.
func (p *pairs) expectSteps(t *testing.T, method, want string) {
	t.Helper()
	served := p.lastServed(t, method)
	var steps []string
	for _, span := range p.spans.Ended() {
		if strings.HasPrefix(span.Name(), "mesh.") {
			t.Errorf("%s has a span", span.Name())
		} else if span.Parent().SpanID() == served.SpanContext().SpanID() {
			text := fmt.Sprint(span.Name(), " ", span.EndTime().Sub(span.StartTime()).Round(20*time.Millisecond))
			if all := span.Attributes(); len(all) > 0 {
				text += " " + all[0].Value.AsString()
			}
			steps = append(steps, text)
		}
	}
	participants, _ := new(attribute.NewSet(served.Attributes()...)).Value(participantsKey)
	if got := fmt.Sprint(participants.AsInt64(), ": ", strings.Join(steps, ", ")); got != want {
		t.Errorf("%s has the participants and steps %q, want %q", method, got, want)
	}
}

func TestSpansShowLoansParticipantsAndConflicts(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		p := startPairs(t)
		own, other := p.keyAt("a"), p.keyAt("b")
		go func() { _, _ = p.work.Call(t.Context(), p.Node, other, new(300*time.Millisecond)) }()
		time.Sleep(100 * time.Millisecond)
		p.store.armed.Store(true)
		if _, err := p.both.Call(t.Context(), p.Node, own, &pairRequest{other, 40 * time.Millisecond}); err != nil {
			t.Fatal(err)
		}
		p.expectSteps(t, "pair.Both", "1: borrow 200ms, pair.Work 40ms, commit 0s conflict, borrow 0s, pair.Work 40ms, commit 0s")
		p.expectSteps(t, "pair.Work", "0: ")

		if _, err := p.both.Call(t.Context(), p.Node, own, &pairRequest{other, -1}); !errors.Is(err, rpc.NotFound) {
			t.Fatal(err)
		}
		p.expectSteps(t, "pair.Both", "1: borrow 0s, pair.Work 0s NotFound, commit 0s")

		if _, err := p.read.Call(t.Context(), p.Node, own, &pairRequest{Other: other}); err != nil {
			t.Fatal(err)
		}
		p.expectSteps(t, "pair.Read", "1: pair.Get 0s, snapshot 0s")
	})
}
