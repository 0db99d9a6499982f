package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

var (
	// deposit is in the service of work, so that keysOf applies to it.
	deposit       = rpc.NewMethod[job, report]("lab.Deposit")
	depositHedged = rpc.NewMethod[job, report]("lab.DepositHedged", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: 5 * time.Millisecond}))
)

// idHarness is a cluster whose nodes serve deposit with a StoreClock, and record the ids of its
// calls. The handler does not deduplicate.
type idHarness struct {
	*harness
	skew     atomic.Int64 // how far the store's clock is ahead, in nanoseconds
	inMemory []string     // nodes whose handler has no StoreClock

	idsMu sync.Mutex
	ids   map[string][]callid.ID // by job.Key; zero for a call without an id
}

func newIDHarness(t *testing.T) *idHarness {
	l := &idHarness{harness: newHarness(t), ids: make(map[string][]callid.ID)}
	l.silence = true
	setup := l.Setup
	l.Setup = func(n *Node) {
		setup(n)
		for _, m := range []rpc.Method[job, report]{deposit, depositHedged} {
			h := &rpc.Handler{Spec: m.Spec(), Serve: func(ctx context.Context, req any) (any, error) {
				return l.record(ctx, n, req.(*job))
			}}
			if !slices.Contains(l.inMemory, n.Name()) {
				rpcstate.OfHandler(h).StoreClock = l.storeTime
			}
			if err := n.Register(h); err != nil {
				t.Error(err)
			}
		}
	}
	return l
}

func (l *idHarness) storeTime() time.Time { return time.Now().Add(time.Duration(l.skew.Load())) }

func (l *idHarness) record(ctx context.Context, n *Node, req *job) (*report, error) {
	info, _ := rpc.InfoFrom(ctx)
	id, _ := callid.Parse(info.Metadata[callid.Metadata])
	l.idsMu.Lock()
	l.ids[req.Key] = append(l.ids[req.Key], id)
	l.idsMu.Unlock()
	return l.serve(ctx, n, req)
}

func (l *idHarness) idsOf(key string) []callid.ID {
	l.idsMu.Lock()
	defer l.idsMu.Unlock()
	return slices.Clone(l.ids[key])
}

// onFirstAttempt defines the action "fault": the first attempt of a call runs fault on another
// goroutine and never succeeds. Later attempts do.
func (l *idHarness) onFirstAttempt(fault func(n *Node)) {
	l.do["fault"] = func(ctx context.Context, n *Node, req *job) (*report, error) {
		if len(l.idsOf(req.Key)) > 1 {
			return &report{Node: n.Name()}, nil
		}
		go fault(n)
		select {
		case <-ctx.Done():
		case <-coreOf(n).ctx.Done():
		}
		return nil, context.Canceled
	}
}

// wantRetried fails unless the call ran twice with the same id, the second time as a retry.
func (l *idHarness) wantRetried(t *testing.T, key string) {
	t.Helper()
	ids := l.idsOf(key)
	if len(ids) != 2 || ids[0].Token == "" || ids[0].Stored() != ids[1].Stored() || ids[0].Retry || !ids[1].Retry {
		t.Errorf("the handlers saw the ids %v, want one id and its retry", ids)
	}
}

// callerKinds are the ways in which the tests reach a cluster through the node n.
var callerKinds = []string{"node", "client", "contact only"}

// callerAt returns a caller of that kind. A client is on its own machine and knows the members.
func (l *idHarness) callerAt(t *testing.T, kind string, n *Node) rpc.Caller {
	t.Helper()
	if kind == "node" {
		return n
	}
	c := dial(t, n, client.Config{Network: l.Network("client"), ContactOnly: kind == "contact only"})
	testkit.EventuallyNoError(t, waitTimeout, "the client knows the members", func() error {
		if _, err := work.Call(t.Context(), c, &job{Key: "warm-up"}, rpc.Key("warm-up")); err != nil {
			return err
		}
		if got := extension.Of(c).TableOf(work.Spec().ServiceID()).Len(); got != n.ClusterTable().Len() {
			return fmt.Errorf("%d members", got)
		}
		return nil
	})
	return c
}

func wantUnknown(t *testing.T, err error, code rpc.Code) {
	t.Helper()
	e := wantCode(t, err, code)
	if rpc.NotExecuted(err) || strings.Count(e.Message, "outcome of") != 1 || code == rpc.Unavailable && e.RetryAfter != rpc.NeverRetry {
		t.Errorf("error is %+v, want an unknown outcome", *e)
	}
}

// fakeParent is a callid.Parent whose handler is running.
type fakeParent struct {
	gate func(ctx context.Context) error
}

func (p *fakeParent) Returned() bool                  { return false }
func (p *fakeParent) AfterCall(string, bool)          {}
func (p *fakeParent) BeginOperation()                 {}
func (p *fakeParent) EndOperation()                   {}
func (p *fakeParent) Transaction() callid.Transaction { return "" }

func (p *fakeParent) AwaitCommits(ctx context.Context) error {
	if p.gate == nil {
		return nil
	}
	return p.gate(ctx)
}

// context returns the context of a handler whose parent is p.
func (p *fakeParent) context(t *testing.T) context.Context {
	ctx, _ := rpc.WithInfo(context.WithValue(t.Context(), callid.ParentKey{}, p), rpc.Info{Method: "lab.Parent"}, "")
	return ctx
}

func metricsText(t *testing.T, n *Node) string {
	t.Helper()
	var text strings.Builder
	if err := n.WriteMetrics(&text); err != nil {
		t.Fatal(err)
	}
	return text.String()
}
