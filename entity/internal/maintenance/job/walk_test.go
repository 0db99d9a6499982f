package job

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/control/singleton"
	"github.com/meshnode/meshnode/rpc"
)

// failingNode fails every visit, and notes whether it gives up its job.
type failingNode struct {
	Kind
	singleton.Node
	code     rpc.Code
	resigned bool
}

func (*failingNode) Name() string                   { return "a" }
func (*failingNode) Logger() zerolog.Logger         { return zerolog.Nop() }
func (*failingNode) Get(_, _ string) (string, bool) { return "", false }

func (n *failingNode) Set(context.Context, string, string, string) error {
	n.resigned = true
	return nil
}

func (n *failingNode) Visit(context.Context, string, entityrpc.VisitRequest) (*entityrpc.Visited, error) {
	return nil, rpc.Errorf(n.code, "failed")
}

func TestBackfillMovesUnlessTheEntitiesAreAtFault(t *testing.T) {
	for code, want := range map[rpc.Code]bool{rpc.Unavailable: true, rpc.Internal: false} {
		synctest.Test(t, func(t *testing.T) {
			n := &failingNode{code: code}
			r := Runner{cfg: Config{Kind: n, Assignment: &singleton.Job{Node: n, Registers: n}}}
			for range 3 {
				_, _ = r.visitAll(t.Context(), []entityrpc.Summary{{Key: "k"}}, entityrpc.VisitRequest{})
				time.Sleep(time.Minute)
			}
			if n.resigned != want {
				t.Errorf("visits fail with %v: resigned is %v", code, n.resigned)
			}
		})
	}
}

type statesOfSize struct {
	Kind
	bytes int
}

func (k statesOfSize) Visit(context.Context, string, entityrpc.VisitRequest) (*entityrpc.Visited, error) {
	return &entityrpc.Visited{Busy: true, Bytes: k.bytes}, nil
}

func TestBatchesBesideCallsAreLimitedInBytes(t *testing.T) {
	for bytes, want := range map[int]int64{100: 32, 100 << 10: 8, 1 << 20: 1} {
		r := Runner{cfg: Config{Kind: statesOfSize{bytes: bytes}}}
		var largest int64
		_, err := r.run(t.Context(), walk{
			entities: paginate("", func(string) ([]entityrpc.Summary, error) { return make([]entityrpc.Summary, 90), nil }),
			selects:  func(uint32) bool { return true },
			request:  entityrpc.VisitRequest{Migrate: true},
			report: func(batch entityrpc.Progress, _ string) bool {
				largest = max(largest, batch.Visited)
				return true
			},
		})
		if largest != want || err != nil {
			t.Errorf("states of %d bytes: batches of up to %d, want %d: %v", bytes, largest, want, err)
		}
	}
}

func TestOnlyOlderStatesThatStillExistCountAsConverted(t *testing.T) {
	listed := []entityrpc.Summary{{Schema: 0}, {Schema: 1}, {Schema: 2}}
	for bytes, want := range map[int]int64{0: 0, 100: 1} {
		r := Runner{cfg: Config{Kind: statesOfSize{bytes: bytes}}}
		sum, err := r.visitAll(t.Context(), listed, entityrpc.VisitRequest{Target: entityrpc.Target{Schema: 2}, Migrate: true})
		if sum.Converted != want || err != nil {
			t.Errorf("states of %d bytes: %d converted, want %d: %v", bytes, sum.Converted, want, err)
		}
	}
}
