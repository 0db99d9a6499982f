package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// The retry storm: a fraction of calls fails, and callers retry.
const (
	stormRate  = 2000 // calls per second
	stormTries = 3    // attempts for each call, at most
)

// stormCase is a retry strategy and a failure rate. A retry budget starts a storm with the tokens
// that it saved while healthy, so storms after a healthy period are separate cases.
type stormCase struct {
	Name    string  `json:"name"`
	Failing float64 `json:"failing"`
	After   bool    `json:"after_health"` // an equally long period without failures precedes the storm
	bare    bool    // no retry budget
}

// stormCases returns the cases that runStorm measures.
func stormCases() []stormCase {
	const budget, bare = "retries with a budget (default)", "the same without a budget"
	return []stormCase{
		{Name: budget, Failing: 0.5},
		{Name: budget, Failing: 0.5, After: true},
		{Name: budget, Failing: 1, After: true},
		{Name: bare, Failing: 0.5, bare: true},
		{Name: bare, Failing: 1, bare: true},
	}
}

// expected returns the load, as attempts per call, if nothing limits the retries.
func (c stormCase) expected() float64 { return 1 + c.Failing + c.Failing*c.Failing }

// stormRun is the result of a case, during the storm.
type stormRun struct {
	stormCase
	Calls    int     `json:"calls"`
	Arrived  int     `json:"arrived"`  // attempts that reached the server
	Load     float64 `json:"load"`     // attempts per call
	Worst    float64 `json:"worst"`    // load in the worst second
	Answered float64 `json:"answered"` // fraction of the calls that succeeded in the end
}

// stormMethod is called with the default policy. In the cases without a budget, calls have no
// retries, and a loop around them makes as many attempts as the default policy.
var stormMethod = rpc.NewMethod[[]byte, []byte]("storm.Work", rpc.Idempotent())

func runStorm(ctx context.Context, o options, stdout, stderr io.Writer) error {
	length := 10 * time.Second
	if o.quick {
		length = 3 * time.Second
	}
	var runs []stormRun
	for _, c := range stormCases() {
		fmt.Fprintf(stderr, "%s, %.0f %% fail, after health: %v\n", c.Name, 100*c.Failing, c.After)
		r, err := storm(ctx, c, length)
		if err != nil {
			return err
		}
		runs = append(runs, r)
	}
	if o.json {
		return json.NewEncoder(stdout).Encode(runs)
	}
	lines := [][]string{{"", "replies that fail", "before", "calls", "at the server", "load", "worst second", "unbounded", "answered"}}
	for _, r := range runs {
		before := "just started"
		if r.After {
			before = "no failures"
		}
		lines = append(lines, []string{
			r.Name, figure(100*r.Failing, 0) + " %", before, grouped(float64(r.Calls)), grouped(float64(r.Arrived)),
			figure(r.Load, 3), figure(r.Worst, 3), figure(r.expected(), 3), figure(100*r.Answered, 1) + " %",
		})
	}
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s calls/s of an idempotent method for %v, each tried up to %d times\n\n", grouped(stormRate), length, stormTries)
	align(&b, lines)
	_, err := stdout.Write(b.Bytes())
	return err
}

// storm makes calls at a fixed rate and counts those that reach the server.
func storm(ctx context.Context, c stormCase, length time.Duration) (stormRun, error) {
	r := stormRun{stormCase: c}
	pair, err := startMeshWith(ctx, func(cfg *node.Config) error {
		if c.bare {
			cfg.Calls.Retries = rpc.NoRetries
		}
		return nil
	})
	if err != nil {
		return r, err
	}
	defer pair.Close()
	s := &stormServer{random: rand.New(rand.NewPCG(17, 19))}
	stormMethod.Handle(pair.z, s.serve)
	tries := 1
	if c.bare {
		tries = stormTries
	}
	if c.After {
		if _, err := stormCalls(ctx, pair.a, tries, length, nil); err != nil {
			return r, err
		}
	}
	before := s.begin(c.Failing)
	answered, err := stormCalls(ctx, pair.a, tries, length, func(calls, second int) {
		arrived := s.count() - before
		r.Worst = max(r.Worst, float64(arrived-r.Arrived)/float64(second))
		r.Calls, r.Arrived = calls, arrived
	})
	r.Arrived = s.count() - before // includes those that arrived last
	if r.Calls > 0 {
		r.Load = float64(r.Arrived) / float64(r.Calls)
		r.Answered = float64(answered) / float64(r.Calls)
	}
	return r, err
}

// stormCalls makes calls at a fixed rate and waits for all of them. It calls progress, if not nil,
// after each second and after the last call, with the total number of calls and the number since
// the previous report.
func stormCalls(ctx context.Context, n *node.Node, tries int, length time.Duration, progress func(calls, second int)) (answered int64, err error) {
	var good atomic.Int64
	var wg sync.WaitGroup
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	calls, reported, next := 0, 0, time.Second
	began := time.Now()
	for passed := time.Duration(0); ctx.Err() == nil && passed < length; passed = time.Since(began) {
		<-tick.C
		for due := int(time.Since(began).Seconds() * stormRate); calls < due; calls++ {
			wg.Go(func() {
				for range tries {
					if _, err := stormMethod.Call(ctx, n, nil, rpc.Peer("z")); err == nil {
						good.Add(1)
						return
					}
				}
			})
		}
		if progress != nil && passed >= next && calls > reported {
			progress(calls, calls-reported)
			reported, next = calls, next+time.Second
		}
	}
	if progress != nil && calls > reported {
		progress(calls, max(calls-reported, stormRate)) // a partial second must not count as the worst
	}
	wg.Wait()
	return good.Load(), ctx.Err()
}

// stormServer fails a random fraction of its calls.
type stormServer struct {
	mu      sync.Mutex
	failing float64
	random  *rand.Rand
	arrived int
}

func (s *stormServer) serve(context.Context, *[]byte) (*[]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.arrived++
	if s.random.Float64() < s.failing {
		return nil, rpc.Errorf(rpc.Unavailable, "out of order")
	}
	return nil, nil
}

// begin makes a fraction of the calls fail from now on. It returns the number of calls that arrived
// before.
func (s *stormServer) begin(failing float64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failing = failing
	return s.arrived
}

func (s *stormServer) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.arrived
}
