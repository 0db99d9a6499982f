package entitytest_test

import (
	"context"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// job is one call, message or step. Its handler only sleeps, so it uses none of the node's resources.
type job struct{ at, takes time.Duration }

type workload struct {
	via     string // "calls", "messages" or "steps"
	timeout time.Duration
	jobs    []job // in the order of their arrival
}

// withoutLimits is the reference, in which each job starts as it arrives. It reports whether any would time out, and
// how many would run at once.
func (w workload) withoutLimits() (fails bool, peak int) {
	for i, j := range w.jobs {
		fails = fails || j.takes > w.timeout*9/10 // An entity gives up a little early.
		running := 1
		for _, earlier := range w.jobs[:i] {
			if earlier.at+earlier.takes+w.maxDelay() > j.at {
				running++
			}
		}
		peak = max(peak, running)
	}
	return fails, peak
}

// maxDelay allows for the store, through which messages and steps pass.
func (w workload) maxDelay() time.Duration {
	if w.via == "calls" {
		return 5 * time.Millisecond
	}
	return 500 * time.Millisecond
}

func drawWorkload(seed uint64) workload {
	random := rand.New(rand.NewPCG(seed, 88))
	logUniform := func(low, high float64) float64 { return low * math.Pow(high/low, random.Float64()) }
	w := workload{via: []string{"calls", "calls", "messages", "steps"}[seed%4], timeout: time.Duration(logUniform(5, 120)) * time.Second}
	share := func(low, high float64) time.Duration {
		return time.Duration(logUniform(low, high) * float64(w.timeout))
	}
	var at time.Duration
	for range 1 + random.IntN(3) { // The first phase is a cold start.
		quick := share(0.0005, 0.2)
		slow := share(0.1, 1.05)
		slowShare := []float64{0, random.Float64(), 1}[random.IntN(3)]
		interval := []time.Duration{0, share(0.001, 0.1), share(0.001, 0.1)}[random.IntN(3)] // 0: a burst
		for range int(logUniform(20, 400)) {
			at += time.Duration(random.ExpFloat64() * float64(interval))
			j := job{at, quick}
			if random.Float64() < slowShare {
				j.takes = slow
			}
			j.takes -= time.Duration(random.Int64N(int64(j.takes / 4)))
			w.jobs = append(w.jobs, j)
		}
	}
	return w
}

// check runs w on a new node. Each job must run once and succeed. Within the initial limit, it must not be delayed.
func (w workload) check(t *testing.T) {
	method := entity.NewMethod[int, bool](entity.New[int]("job"), "Run", rpc.MethodTimeout(w.timeout))
	flow := workflow.New[int, bool]("flow")
	_, peak := w.withoutLimits()
	mayWait := w.via != "calls" && peak > min(int(8*w.timeout.Seconds()), 1000)
	var began time.Time
	var runs, done, failed, delayed atomic.Int64
	handle := func(ctx context.Context, i int) bool {
		runs.Add(1)
		if !mayWait && time.Since(began)-w.jobs[i].at > w.maxDelay() {
			delayed.Add(1)
		}
		if pause.Sleep(ctx, w.jobs[i].takes) {
			done.Add(1)
		}
		return true
	}
	serve := func(h *entity.Host) {
		method.Handle(h, func(ctx *entity.Context, _ *int, i *int) (*bool, error) { return new(handle(ctx, *i)), nil })
		flow.Handle(h, func(run *workflow.Run, i int) (bool, error) {
			return workflow.Step(run, "run", func(a *workflow.Attempt) (bool, error) { return handle(a, i), nil }, workflow.Timeout(w.timeout))
		})
	}
	entitytest.Test(t, sim.Config{CheckMemory: true, Nodes: 1, Table: router.Params{Partitions: 256}}, serve, func(t *testing.T, c *sim.Cluster) {
		began = time.Now()
		var all sync.WaitGroup
		for i, j := range w.jobs {
			time.Sleep(j.at - time.Since(began))
			all.Go(func() {
				var err error
				switch key := strconv.Itoa(i); w.via {
				case "calls":
					_, err = method.Call(t.Context(), c.Node(0), key, &i)
				case "messages":
					_, err = method.Send(t.Context(), c.Node(0), key, &i)
				default:
					err = flow.Start(t.Context(), c.Node(0), key, i)
				}
				if err != nil {
					failed.Add(1)
				}
			})
		}
		all.Wait()
		total := int64(len(w.jobs))
		testkit.Eventually(t, time.Hour, "all jobs end", func() bool { return done.Load()+failed.Load() >= total })
		if failed.Load()+delayed.Load() > 0 || runs.Load() != total {
			t.Errorf("of %d %s with a timeout of %v, up to %d at once, %d failed and %d were delayed, in %d runs",
				total, w.via, w.timeout, peak, failed.Load(), delayed.Load(), runs.Load())
		}
	})
}

func TestLimitsDoNoHarm(t *testing.T) {
	drawn := testkit.Size(10, 500)
	checked := 0
	for seed := range drawn {
		w := drawWorkload(uint64(seed))
		if fails, _ := w.withoutLimits(); !fails {
			checked++
			t.Run(strconv.Itoa(seed), w.check)
		}
	}
	if t.Logf("%d of %d workloads succeed without limits", checked, drawn); 5*checked < 3*drawn {
		t.Error("too few")
	}
}

func TestSlowHandlersAreNoOverload(t *testing.T) {
	jobs := func(count int, interval time.Duration, takes func(i int) time.Duration) (all []job) {
		for i := range count {
			all = append(all, job{time.Duration(i) * interval, takes(i)})
		}
		return all
	}
	slowIf := func(isSlow bool, quick time.Duration) time.Duration {
		if isSlow {
			return 3 * time.Second
		}
		return quick
	}
	long := jobs(100, 0, func(int) time.Duration { return time.Minute })
	for name, w := range map[string]workload{
		"a bad hour":    {"calls", 5 * time.Second, jobs(900, time.Second/10, func(i int) time.Duration { return slowIf(i >= 300, 300*time.Millisecond) })},
		"a cache":       {"calls", 5 * time.Second, jobs(900, time.Second/30, func(i int) time.Duration { return slowIf(i%10 < 3, 5*time.Millisecond) })},
		"a batch":       {"calls", 5 * time.Second, jobs(5000, 0, func(int) time.Duration { return 0 })},
		"long steps":    {"steps", 5 * time.Minute, long},
		"long messages": {"messages", 5 * time.Minute, long},
	} {
		t.Run(name, w.check)
	}
}

func TestKindsShareASlowLinkToTheStore(t *testing.T) {
	const size = 100_000
	fill := entity.NewMethod[[]byte, bool](entity.New[[]byte]("blob"), "Fill")
	add := entity.NewMethod[int, bool](entity.New[int]("counter"), "Add")
	serve := func(h *entity.Host) {
		fill.Handle(h, func(_ *entity.Context, state, body *[]byte) (*bool, error) {
			*state = append(make([]byte, size-len(*body)), *body...)
			return nil, nil
		})
		add.Handle(h, func(_ *entity.Context, state, n *int) (*bool, error) { *state += *n; return nil, nil })
	}
	for _, requestBytes := range testkit.Size([]int{size}, []int{0, size}) {
		entitytest.Test(t, sim.Config{CheckMemory: true}, serve, func(t *testing.T, c *sim.Cluster) {
			c.Change([]int{0, 1, 2}, []int{0, 1, 2}, func(l *sim.Link) { l.Bandwidth = 20_000_000 / 8 })
			var all sync.WaitGroup
			var fills, adds atomic.Int64
			body := make([]byte, requestBytes)
			for i := range 1000 { // four times what a link carries
				all.Go(func() {
					if _, err := fill.Call(t.Context(), c.Node(i%3), strconv.Itoa(i), &body); err == nil {
						fills.Add(1)
					}
				})
				if i%10 == 0 {
					all.Go(func() {
						if _, err := add.Call(t.Context(), c.Node(i%3), strconv.Itoa(i), new(1)); err == nil {
							adds.Add(1)
						}
					})
				}
				time.Sleep(10 * time.Millisecond)
			}
			all.Wait()
			t.Logf("with requests of %d bytes, %d of 100 small calls and %d large ones succeed", requestBytes, adds.Load(), fills.Load())
			if adds.Load() < 95 || fills.Load() < 30 { // The rejected requests take most of the links.
				t.Error("too few")
			}
		})
	}
}
