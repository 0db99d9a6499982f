package entityapp

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const overloadKinds = `[{"name": "counter", "storage": STORAGE, "methods": [{"name": "Compute"}]},
	{"name": "job", "storage": STORAGE, "methods": [{"name": "Compute"}]}]`

// The request of both is how long they block their app's only thread.
var (
	compute    = entity.NewMethod[string, int](counters, "Compute")
	computeJob = entity.NewMethod[string, int](entity.New[int]("job", entity.InMemory()), "Compute")
)

// forBothApps runs a test on a node whose app has one thread. It fails the test if the node is ever unready, or
// restarts its app.
func forBothApps(t *testing.T, test func(e *entityTest, n *node.Node)) {
	for name, start := range map[string]func(e *entityTest) *node.Node{
		"SDK": func(e *entityTest) *node.Node { return e.startSDKWith("a", 1, oneLine(overloadKinds)).Node },
		"HTTP": func(e *entityTest) *node.Node {
			// The node cannot see such an app's queue.
			e.manifest.Store(`{"kinds": [{"name": "counter", "storage": STORAGE, "methods": [{"name": "Compute", "concurrency": 8}]},
				{"name": "job", "storage": STORAGE, "methods": [{"name": "Compute", "concurrency": 2}]}]}`)
			return e.start("a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forBothStores(t, func(e *entityTest) {
				n := start(e)
				var unready atomic.Value
				stop := pause.Every(50*time.Millisecond, func() {
					if ready, why := n.Healthy(); !ready {
						unready.Store(why)
					}
				})
				test(e, n)
				if stop(); unready.Load() != nil || e.starts.Load() != 1 {
					e.Errorf("the app was started %d times; the node was unready: %v", e.starts.Load(), unready.Load())
				}
			})
		})
	}
}

func oneLine(text string) string { return strings.ReplaceAll(text, "\n", "") }

// openLoop makes calls to distinct keys at a fixed rate, without waiting for their replies.
type openLoop struct {
	e     *entityTest
	node  *node.Node
	calls sync.WaitGroup
	keys  int
}

// phase has the results of the calls of one rate. It is complete after openLoop.calls.Wait.
type phase struct {
	mu        sync.Mutex
	latencies []time.Duration // of the successful calls
	shed      int             // failed as not executed, with a retry delay
	failed    int             // including those
}

func (l *openLoop) offer(work time.Duration, perSecond float64, d time.Duration) *phase {
	p := new(phase)
	for range int(perSecond * d.Seconds()) {
		l.keys++
		key := fmt.Sprint(l.keys % 5000)
		l.calls.Go(func() {
			began := time.Now()
			_, err := compute.Call(l.e.Context(), l.node, key, new(work.String()))
			p.mu.Lock()
			defer p.mu.Unlock()
			if err == nil {
				p.latencies = append(p.latencies, time.Since(began))
				return
			}
			p.failed++
			if rpc.NotExecuted(err) && rpc.AsError(err).RetryAfter > 0 {
				p.shed++
			}
		})
		time.Sleep(time.Duration(float64(time.Second) / perSecond))
	}
	return p
}

func TestSpikeKeepsItsGoodputAndEnds(t *testing.T) {
	for _, c := range []struct {
		work   time.Duration
		factor float64
	}{{10 * time.Millisecond, 2}, {100 * time.Millisecond, 5}} {
		t.Run(fmt.Sprint(c.work, " times ", c.factor), func(t *testing.T) {
			t.Parallel()
			forBothApps(t, func(e *entityTest, n *node.Node) {
				const spike = 10 * time.Second
				capacity := 1 / c.work.Seconds()
				l := &openLoop{e: e, node: n}
				before := l.offer(c.work, 0.7*capacity, 3*time.Second)
				during := l.offer(c.work, c.factor*capacity, spike)
				l.offer(c.work, 0.7*capacity, 5*time.Second)
				after := l.offer(c.work, 0.7*capacity, 5*time.Second)
				l.calls.Wait()

				if before.failed > 0 || after.failed > 0 {
					e.Errorf("%d calls have failed before the spike, and %d after it", before.failed, after.failed)
				}
				if goodput := float64(len(during.latencies)) / spike.Seconds(); goodput < 0.85*capacity {
					e.Errorf("the goodput is %.0f calls/s; the capacity is %.0f", goodput, capacity)
				}
				if during.shed < during.failed*9/10 {
					e.Errorf("only %d of %d failed calls were rejected as not executed", during.shed, during.failed)
				}
			})
		})
	}
}

func TestAppStaysHealthyWhileItsChecksWaitBehindCalls(t *testing.T) {
	forBothApps(t, func(e *entityTest, n *node.Node) {
		l := &openLoop{e: e, node: n}
		l.offer(250*time.Millisecond, 10, time.Second) // This builds a queue, which then stays.
		l.offer(250*time.Millisecond, 4, 30*time.Second)
		l.calls.Wait()
	})
}

func TestBackgroundWorkDoesNotDelayTheCallsOfAnotherKind(t *testing.T) {
	forBothApps(t, func(e *entityTest, n *node.Node) {
		if e.store == nil {
			return // Messages need one.
		}
		const jobs = 1000
		for i := range jobs {
			_, err := computeJob.Send(e.Context(), n, fmt.Sprint(i), new("20ms"), rpc.After(time.Second))
			e.must(err)
		}
		l := &openLoop{e: e, node: n}
		calls := l.offer(time.Millisecond, 50, 25*time.Second)
		l.calls.Wait()

		slices.Sort(calls.latencies)
		if p99 := calls.latencies[len(calls.latencies)*99/100]; calls.failed > 0 || p99 > 250*time.Millisecond {
			e.Errorf("%d calls have failed, and the p99 is %v", calls.failed, p99)
		}
		if backlog, err := e.store.Backlog(e.Context()); err != nil || backlog.Due+backlog.Dead > 0 {
			e.Errorf("%+v, %v", backlog, err)
		}
	})
}

// A burst arrives before its method's slots can be limited, so only the window keeps it out of the app's socket.
func TestBurstDoesNotDelayTheCallsOfAnotherKind(t *testing.T) {
	forBothStores(t, func(e *entityTest) {
		a := e.startSDKWith("a", 1, oneLine(overloadKinds))
		l := &openLoop{e: e, node: a.Node}
		for i := range 1000 {
			l.calls.Go(func() { _, _ = computeJob.Call(e.Context(), a, fmt.Sprint(i), new("10ms")) })
		}
		calls := l.offer(time.Millisecond, 20, 5*time.Second)
		l.calls.Wait()
		if slowest := slices.Max(append(calls.latencies, 0)); calls.failed > 0 || slowest > 250*time.Millisecond {
			e.Errorf("%d calls have failed, and the slowest call took %v", calls.failed, slowest)
		}
	})
}

func TestAppThatComputesForSecondsStaysHealthy(t *testing.T) {
	forBothStores(t, func(e *entityTest) {
		a := e.startSDKWith("a", 1, oneLine(overloadKinds))
		l := &openLoop{e: e, node: a.Node}
		l.offer(900*time.Millisecond, 1, 2*time.Second)
		l.calls.Go(func() {
			for range 300 {
				time.Sleep(100 * time.Millisecond)
				if ready, why := a.Healthy(); !ready {
					e.Errorf("unready: %s", why)
					return
				}
			}
		})
		l.offer(1500*time.Millisecond, 2, 30*time.Second)
		if l.calls.Wait(); e.starts.Load() != 1 {
			e.Errorf("the app was started %d times", e.starts.Load())
		}
	})
}

func TestReplacedAppCountsAsARestart(t *testing.T) {
	forBothStores(t, func(e *entityTest) {
		a := e.startSDK("a", 1)
		a.call("Block", "k", "")
		testkit.Eventually(e, 15*time.Second, "the metric shows the restart", func() bool {
			var text strings.Builder
			e.must(a.WriteMetrics(&text))
			return strings.Contains(text.String(), "meshnode_app_restarts_total 1\n")
		})
		e.expect(a.call("Pid", "k", ""), "2")
	})
}
