package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/call/calltrace"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// attemptLog is an observer that records attempts, and optionally panics afterwards.
type attemptLog struct {
	mu    sync.Mutex
	all   []string
	panic bool
}

func (l *attemptLog) Attempted(a calltrace.Attempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, fmt.Sprintf("%s %s %s", a.Outcome, a.Node, a.Owner))
	if a.Hedge {
		l.all[len(l.all)-1] += "beside another"
	}
	if a.Ended.Before(a.Began) || a.Began.IsZero() {
		l.all = append(l.all, "bad times")
	}
	if l.panic {
		panic("observer")
	}
}

// An observer is notified of each attempt: the redirect by a node that does not own the key, and
// the reply. A panic in the observer does not affect the call.
func TestAttemptsAreObserved(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		seen := &attemptLog{}
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Client = append(cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
				if call.Spec.Name() == work.Name() {
					rpcstate.OfCall(call).Attempts = seen
				}
				return next(ctx, call)
			})
		}
		nodes := l.cluster("a", "b", "c")
		a := nodes[0]
		var key string
		for _, key = range keysOf(nodes[1], "c", 50) {
			injectOwners(t, a, "a", "b")
			if _, believed := a.ClusterTable().Lookup(key); believed == "b" {
				break
			}
		}
		for _, seen.panic = range []bool{false, true} {
			seen.all = nil
			if _, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key)); err != nil {
				t.Fatal(err)
			}
			if want := []string{"redirected b c", "answered c "}; !slices.Equal(seen.all, want) {
				t.Errorf("%q, want %q", seen.all, want)
			}
		}
		if got := a.Stats()["panics"]; got != 2 {
			t.Errorf("%d panics are counted, want 2", got)
		}
		// The wait for the tables to converge is reported too.
		injectOwners(t, nodes[2], "b")
		injectOwners(t, nodes[1], "c")
		seen.panic, seen.all = false, nil
		testkit.EventuallyNoError(t, waitTimeout, "a call that gets as far as the wait", func() error {
			_, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key), rpc.Timeout(200*time.Millisecond))
			if wantCode(t, err, rpc.DeadlineExceeded); !slices.Contains(seen.all, "waited  ") {
				return fmt.Errorf("no wait among %q", seen.all)
			}
			return nil
		})
	})
}

// observed makes a call and returns its attempts.
func observed(t *testing.T, from *Node, spec *rpc.Spec, key string) []string {
	t.Helper()
	seen := &attemptLog{}
	call := &rpc.Call{
		Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: key}, Req: &job{Key: key}, Timeout: waitTimeout,
	}
	rpcstate.OfCall(call).Attempts = seen
	err := from.Invoke(t.Context(), call)
	if err != nil {
		t.Errorf("%s: %v", key, err)
	}
	return seen.all
}

// An observer learns how another node than the owner has answered.
func TestTakeoversAreObserved(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		_, nodes, w := startFailoverCluster(t)
		a := nodes["a"]
		key := keysOwned(a, 1, "b", "c")[0]
		w.lose(nodes["b"])
		if got := observed(t, a, safe.Spec(), key); !slices.Contains(got, "unsent b ") || got[len(got)-1] != "relayed b " {
			t.Errorf("an owner that only the next one reaches: %q", got)
		}
		nodes["b"].Close()
		testkit.EventuallyNoError(t, waitTimeout, "a takeover, or the death of the owner", func() error {
			got := observed(t, a, safe.Spec(), key)
			if last := got[len(got)-1]; last != "taken over c " && a.ClusterTable().Has("b") {
				return fmt.Errorf("%q", got)
			}
			return nil
		})
	})
}

// An observer is notified of both attempts of a hedged call, and of which one is the hedge.
func TestHedgesAreObserved(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes := startHedgeCluster(t, "a", "b", "c", "d")
		l.do[""] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
			if n.Name() == "b" { // slow, but alive: the next owner may answer
				<-ctx.Done()
			}
			return &report{}, ctx.Err()
		}
		spread := rpc.NewMethod[job, report]("lab.Spread", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Spill: 1.25, Hedge: 20 * time.Millisecond}))
		for _, n := range nodes {
			spread.Handle(n, func(ctx context.Context, req *job) (*report, error) { return l.serve(ctx, n, req) })
		}
		got := observed(t, nodes["a"], spread.Spec(), keysOwned(nodes["a"], 1, "b", "c")[0])
		slices.Sort(got)
		if want := []string{"spilled c beside another", "unknown b "}; !slices.Equal(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	})
}
