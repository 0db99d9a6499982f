package workflow_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/faultstore"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/workflow"
)

type function = func(run *workflow.Run, input int) (string, error)

// harness runs the workflow "job" and the kind "counter" in virtual time.
type harness struct {
	*testcluster.Cluster[node.Config, *node.Node]
	t       *testing.T
	n       *node.Node // the first node
	store   *faultstore.Store
	job     workflow.Workflow[int, string]
	methods workflowrpc.Methods
	add     entity.Method[int, int, int]

	mu    sync.Mutex
	fn    function
	steps []string // the names of the attempts so far
}

func runHarness(t *testing.T, test func(h *harness), opts ...workflow.Option) {
	testcluster.Run(t, func(t *testing.T) {
		h := &harness{t: t, store: faultstore.New(store.NewMemory(), 1), job: workflow.New[int, string]("job"), methods: workflowrpc.Of("job")}
		h.add = entity.NewMethod[int, int](entity.New[int]("counter"), "Add")
		h.Cluster = testcluster.New(t, node.New, func(host testcluster.Host) node.Config {
			return node.Config{Name: host.Name, Cluster: host.Cluster, Bind: host.Bind, Seeds: host.Seeds, Network: host.Network, Logger: host.Logger, Table: router.Params{Partitions: 64}}
		})
		h.Setup = func(n *node.Node) {
			host := entity.NewHost(n, entity.WithStore(h.store))
			h.add.Handle(host, func(_ *entity.Context, count, amount *int) (*int, error) {
				if *count += *amount; *count < 0 {
					return nil, rpc.Errorf(rpc.InvalidArgument, "negative")
				}
				return count, nil
			})
			h.job.Handle(host, func(run *workflow.Run, input int) (string, error) {
				h.mu.Lock()
				fn := h.fn
				h.mu.Unlock()
				return fn(run, input)
			}, opts...)
		}
		h.n = h.Start("a")
		test(h)
	})
}

// withAndWithoutReplay runs a test whose outcome must not depend on when the function is replayed.
func withAndWithoutReplay(t *testing.T, test func(h *harness)) {
	t.Run("in memory", func(t *testing.T) { runHarness(t, test) })
	t.Run("replayed", func(t *testing.T) { runHarness(t, test, workflow.Replay()) })
}

func (h *harness) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// deploy replaces the function, and starts the given runs.
func (h *harness) deploy(fn function, ids ...string) {
	h.t.Helper()
	h.mu.Lock()
	h.fn = fn
	h.mu.Unlock()
	for _, id := range ids {
		h.must(h.job.Start(h.t.Context(), h.n, id, 0))
	}
}

// step runs a step that returns its name after a while, or else err.
func (h *harness) step(run *workflow.Run, name string, takes time.Duration, err error, opts ...workflow.OpOption) (string, error) {
	return workflow.Step(run, name, func(ctx *workflow.Attempt) (string, error) {
		h.mu.Lock()
		h.steps = append(h.steps, name)
		h.mu.Unlock()
		select {
		case <-time.After(takes):
			return name, err
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}, opts...)
}

func (h *harness) wantSteps(want string) {
	h.t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	if got := strings.Join(h.steps, " "); got != want {
		h.t.Errorf("the attempts were %q; want %q", got, want)
	}
}

func (h *harness) wantResult(id, want string) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), 10*time.Minute)
	defer cancel()
	got, err := h.job.Result(ctx, h.n, id)
	if err != nil {
		got = rpc.AsError(err).Message
	}
	if got != want {
		h.t.Fatalf("the result of %s is %q; want %q", id, got, want)
	}
}

// awaitStatus waits until a run has a status whose detail contains a text.
func (h *harness) awaitStatus(id, want, text string) {
	h.t.Helper()
	for deadline := time.Now().Add(5 * time.Minute); ; <-time.After(100 * time.Millisecond) {
		status, detail, err := h.job.Status(h.t.Context(), h.n, id)
		if status == want && strings.Contains(detail, text) {
			return
		} else if time.Now().After(deadline) {
			h.t.Fatalf("%s is %s: %q, %v; want %s: %q", id, status, detail, err, want, text)
		}
	}
}
