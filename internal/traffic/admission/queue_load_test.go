package admission

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

const callTimeout = 5 * time.Second

// pool is a bottleneck with a fixed number of servers. Like many connection pools, it also serves the waiters whose
// callers have given up.
type pool struct {
	servers chan struct{}
	work    sync.WaitGroup
}

func newPool(servers int) *pool { return &pool{servers: make(chan struct{}, servers)} }

// use holds a server for d. It returns false if ctx ends first.
func (p *pool) use(ctx context.Context, d time.Duration) bool {
	done := make(chan struct{})
	p.work.Go(func() {
		p.servers <- struct{}{}
		time.Sleep(d)
		<-p.servers
		close(done)
	})
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// outcomes counts the results of calls.
type outcomes struct{ succeeded, rejected, rejectedLate, timedOut atomic.Int64 }

func (o *outcomes) failed() int64 { return o.rejected.Load() + o.timedOut.Load() }

func (o *outcomes) String() string {
	return fmt.Sprintf("%d succeeded, %d rejected (%d of them not at once), %d timed out",
		o.succeeded.Load(), o.rejected.Load(), o.rejectedLate.Load(), o.timedOut.Load())
}

// traffic makes open-loop calls through queues, which stand for nodes.
type traffic struct {
	queues  []*Queue
	timeout time.Duration
	handler func(ctx context.Context, random float64) bool // random has a standard normal distribution
	random  *rand.Rand
	calls   sync.WaitGroup
}

func newTraffic(nodes, concurrency int, handler func(context.Context, float64) bool) *traffic {
	l := &traffic{timeout: callTimeout, handler: handler, random: rand.New(rand.NewPCG(1, 2))}
	for range nodes {
		m := NewMethod(nil, callTimeout, zerolog.Nop())
		m.Declare(concurrency, callTimeout)
		l.queues = append(l.queues, m.Handlers)
	}
	return l
}

// offer makes calls at a rate per second, with Poisson arrivals. The result is complete after calls.Wait.
func (l *traffic) offer(rate float64, d time.Duration) *outcomes {
	o := new(outcomes)
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(scale(time.Second, l.random.ExpFloat64()/rate))
		l.call(o)
	}
	return o
}

func (l *traffic) call(o *outcomes) {
	q := l.queues[l.random.IntN(len(l.queues))]
	random := l.random.NormFloat64()
	l.calls.Go(func() {
		began := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), l.timeout)
		defer cancel()
		slot, err := q.Acquire(ctx, Work{Lane: DefaultLane, Deadline: began.Add(l.timeout)})
		if err != nil {
			o.rejected.Add(1)
			if time.Since(began) > 0 {
				o.rejectedLate.Add(1)
			}
			return
		}
		defer slot.Release(0, nil)
		if l.handler(ctx, random) && ctx.Err() == nil {
			o.succeeded.Add(1)
		} else {
			o.timedOut.Add(1)
		}
	})
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

func logNormal(median time.Duration, sigma, random float64) time.Duration {
	return scale(median, math.Exp(sigma*random))
}

func TestAutoKeepsItsGoodputAndEnds(t *testing.T) {
	for _, c := range []struct {
		nodes, servers int
		work           time.Duration
		sigma          float64
	}{
		{1, 1, 10 * time.Millisecond, 0},
		{1, 1, 100 * time.Millisecond, 0},
		{1, 10, 100 * time.Millisecond, 1},
		{1, 50, time.Second, 0},
		{3, 10, 100 * time.Millisecond, 0},
		{8, 10, 100 * time.Millisecond, 0.5},
	} {
		for _, factor := range []float64{2, 5} {
			t.Run(fmt.Sprintf("%+v times %v", c, factor), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					p := newPool(c.servers)
					defer p.work.Wait()
					l := newTraffic(c.nodes, Auto, func(ctx context.Context, random float64) bool {
						return p.use(ctx, logNormal(c.work, c.sigma, random))
					})
					capacity := float64(c.servers) / c.work.Seconds() / math.Exp(c.sigma*c.sigma/2)

					const spikeSeconds = 30
					before := l.offer(0.7*capacity, 10*time.Second)
					l.offer(factor*capacity, 10*time.Second)
					during := l.offer(factor*capacity, spikeSeconds*time.Second)
					settle := 5 * time.Second
					if c.nodes > 1 { // A node with a small share of the pool must wait for the others' queues to drain.
						settle *= 2
					}
					l.offer(0.7*capacity, settle)
					after := l.offer(0.7*capacity, 20*time.Second)
					l.calls.Wait()

					goodput := float64(during.succeeded.Load()) / spikeSeconds / capacity
					t.Logf("goodput %.2f: %v; %+v", goodput, during, l.queues[0].Stats())
					minGoodput := 0.85
					maxTimedOut := during.succeeded.Load() / 10
					var tolerated int64
					if c.sigma > 0 { // A few calls take longer than any timeout, and the sample's mean varies too.
						minGoodput = 0.75
						maxTimedOut *= 2
						tolerated = after.succeeded.Load() / 50
					}
					if goodput < minGoodput || during.timedOut.Load() > maxTimedOut {
						t.Errorf("goodput is %.2f of the capacity: %v", goodput, during)
					}
					if during.rejectedLate.Load() > during.rejected.Load()/2 {
						t.Errorf("too few rejections came at once: %v", during)
					}
					if before.failed() > 0 || after.failed() > tolerated {
						t.Errorf("calls have failed below the capacity: before, %v; after, %v", before, after)
					}
				})
			})
		}
	}
}

// Sixteen nodes have more slots than the pool can serve in time, so some handlers time out during the spike.
func TestAutoRecoversAfterASpikeOnAPoolThatManyNodesShare(t *testing.T) {
	const capacity = 88 // calls per second
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			p := newPool(10)
			defer p.work.Wait()
			l := newTraffic(16, Auto, func(ctx context.Context, random float64) bool {
				return p.use(ctx, logNormal(100*time.Millisecond, 0.5, random))
			})
			l.random = rand.New(rand.NewPCG(seed, 2))
			l.offer(0.7*capacity, 10*time.Second)
			l.offer(5*capacity, 40*time.Second)
			l.offer(0.7*capacity, 20*time.Second)
			after := l.offer(0.7*capacity, 20*time.Second)
			l.calls.Wait()
			if after.failed() > after.succeeded.Load()/50 {
				t.Errorf("seed %d: calls have failed below the capacity: %v", seed, after)
			}
		})
	}
}

func TestBurstThatFitsItsDeadlineIsNotRejected(t *testing.T) {
	for name, c := range map[string]struct {
		calls, servers int
		work           time.Duration
	}{
		"one server":  {400, 1, 10 * time.Millisecond},
		"a pool":      {400, 10, 100 * time.Millisecond},
		"only sleeps": {5000, 5000, 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPool(c.servers)
				l := newTraffic(1, 0, func(ctx context.Context, _ float64) bool { return p.use(ctx, c.work) })
				for range 3 { // The later bursts meet what the queue has learned.
					o := new(outcomes)
					for range c.calls {
						l.call(o)
					}
					l.calls.Wait()
					if o.failed() > 0 {
						t.Errorf("%v; %+v", o, l.queues[0].Stats())
					}
				}
			})
		})
	}
}

func TestSlowIsNotOverloaded(t *testing.T) {
	const timeout = 30 * time.Second
	for name, latency := range map[string]func(elapsed time.Duration, random float64) time.Duration{
		"variable": func(_ time.Duration, random float64) time.Duration {
			return min(logNormal(3*time.Second, 1, random), 20*time.Second)
		},
		"hits and misses": func(_ time.Duration, random float64) time.Duration {
			if random < 0 {
				return time.Millisecond
			}
			return 10 * time.Second
		},
		"a dependency slows down": func(elapsed time.Duration, random float64) time.Duration {
			if elapsed < 20*time.Second {
				return logNormal(20*time.Millisecond, 0.2, random)
			}
			return logNormal(5*time.Second, 0.2, random)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				l := newTraffic(1, 0, func(ctx context.Context, random float64) bool {
					return sleep(ctx, latency(time.Since(began), random))
				})
				l.timeout = timeout
				o := l.offer(50, 90*time.Second)
				l.calls.Wait()
				if o.failed() > 0 {
					t.Errorf("%v; %+v", o, l.queues[0].Stats())
				}
			})
		})
	}
}

func TestGoodputReturnsAfterADependencyHangs(t *testing.T) {
	for _, c := range []struct {
		healthyFor, work time.Duration
		rate             float64
	}{{10 * time.Second, 100 * time.Millisecond, 200}, {10 * time.Second, time.Second, 100}, {0, time.Second, 30}} {
		synctest.Test(t, func(t *testing.T) {
			stops := time.Now().Add(c.healthyFor)
			returns := stops.Add(30 * time.Second)
			l := newTraffic(1, 0, func(ctx context.Context, _ float64) bool {
				if time.Now().After(stops) && !sleep(ctx, time.Until(returns)) {
					return false
				}
				return sleep(ctx, c.work)
			})
			l.offer(c.rate, time.Until(returns)+5*time.Second)
			after := l.offer(c.rate, 10*time.Second)
			l.calls.Wait()
			if after.failed() > 0 {
				t.Errorf("%+v: %v", c, after)
			}
		})
	}
}

// drain runs jobs through a background queue. It returns how long that took, and the highest concurrency in the
// second half of the jobs.
func drain(q *Queue, jobs int, timeout time.Duration, job func(random float64)) (took time.Duration, concurrency int) {
	began := time.Now()
	random := rand.New(rand.NewPCG(3, 4))
	concurrencies := make([]int, jobs)
	var running sync.WaitGroup
	for i := range jobs {
		w := q.Enqueue(Work{Lane: BackgroundLane, Timeout: timeout})
		random := random.NormFloat64()
		running.Go(func() {
			<-w.Ready()
			slot, _ := w.Result()
			concurrencies[i] = slot.concurrency
			job(random)
			slot.Release(0, nil)
		})
	}
	running.Wait()
	return time.Since(began), slices.Max(concurrencies[jobs/2:])
}

func TestBackgroundConcurrencyFollowsThroughput(t *testing.T) {
	for name, c := range map[string]struct {
		jobs, servers  int
		work           time.Duration
		sigma          float64
		within         time.Duration
		maxConcurrency int
	}{
		"one thread":      {1000, 1, 20 * time.Millisecond, 0, 21 * time.Second, 80},
		"a pool":          {700, 10, time.Second, 0, 80 * time.Second, 80},
		"a variable pool": {2000, 10, 100 * time.Millisecond, 1, 40 * time.Second, 160},
		"sleeps":          {1000, 1000, 10 * time.Second, 0, 61 * time.Second, 1000},
		"variable sleeps": {5000, 5000, 3 * time.Second, 0.7, 100 * time.Second, 5000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPool(c.servers)
				q := NewBackgroundQueue(nil, 0)
				took, concurrency := drain(q, c.jobs, max(callTimeout, scale(c.work, 3+10*c.sigma)), func(random float64) {
					p.use(context.Background(), logNormal(c.work, c.sigma, random))
				})
				if took > c.within || concurrency > c.maxConcurrency {
					t.Errorf("%v with up to %d at once; want at most %v and %d", took, concurrency, c.within, c.maxConcurrency)
				}
			})
		})
	}
}
