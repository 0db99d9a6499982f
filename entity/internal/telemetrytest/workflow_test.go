package telemetrytest

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
)

func TestRunIsOneTraceAcrossSleepsAndMoves(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		spans := tracetest.NewSpanRecorder()
		cluster := tracedCluster(t, spans)
		shared := store.NewMemory()
		job, add := workflow.New[int, int]("job"), entity.NewMethod[int, int](entity.New[int]("counter"), "Add")
		cluster.Setup = func(n *node.Node) {
			host := entity.NewHost(n, entity.WithStore(shared))
			add.Handle(host, func(_ *entity.Context, count, _ *int) (*int, error) { return count, nil })
			step := func(ctx *workflow.Attempt) (*int, error) {
				if ctx.Number == 1 {
					return nil, errors.New("declined")
				}
				return add.Call(ctx, n, "k", nil)
			}
			job.Handle(host, func(run *workflow.Run, _ int) (int, error) {
				_, _ = workflow.Step(run, "before", step)
				_ = run.Sleep("nap", time.Minute)
				_, _ = workflow.Step(run, "after", step)
				return workflow.Call(run, "add", add, "k", new(1))
			})
		}
		a := cluster.Start("a")
		ctx, root := providerOf(spans).Tracer("test").Start(t.Context(), "request")
		started := job.Start(ctx, a, "run", 0)
		time.Sleep(time.Second)
		b := cluster.Start("b")
		stopped := a.Stop(t.Context())
		if _, err := job.Result(t.Context(), b, "run"); errors.Join(started, stopped, err) != nil {
			t.Fatal(started, stopped, err)
		}
		names, got := map[trace.SpanID]string{root.SpanContext().SpanID(): "request"}, []string{}
		for _, s := range spans.Started() {
			names[s.SpanContext().SpanID()] = s.Name()
			if parent := names[s.Parent().SpanID()]; s.SpanContext().TraceID() == root.SpanContext().TraceID() && parent != "" && parent != s.Name() {
				got = append(got, fmt.Sprint(parent, " > ", s.Name(), " ", s.Status().Code))
			}
		}
		want := []string{
			"request > job.Start Unset",
			"job.Start > job/before Error", "job.Start > job/before Unset", "job/before > counter.Add Unset",
			"job.Start > job/after Error", "job.Start > job/after Unset", "job/after > counter.Add Unset",
			"job.Start > counter.Add Unset", "counter.Add > job.Resolve Unset",
		}
		if !slices.Equal(got, want) {
			t.Errorf("the trace is %q, want %q", got, want)
		}
	})
}
