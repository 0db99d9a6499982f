// Package outagetest checks that a cluster under open-loop load recovers from an outage of its store. It runs in
// virtual time with a simulated store, and in real time with a database.
package outagetest

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// MaxRecovery is the target for Result.Recovery.
	MaxRecovery = 10 * time.Second

	outage = 30 * time.Second
	// A call counts towards the goodput if it succeeds within goodLatency.
	goodLatency = time.Second
	// The goodput is full once all calls have counted for steady.
	steady = 3 * time.Second
	keys   = 1000
	// One in messageEvery calls sends a message, and one in queryEvery is a query.
	messageEvery = 10
	queryEvery   = 3
)

// Scenario describes an outage of 30 s.
type Scenario struct {
	// Open returns a new connection to the store, for each of three nodes.
	Open func() store.Store
	// Break begins the outage. repair returns when the store is back.
	Break func() (repair func())
	// Rate is the number of calls per second. They do not wait for each other, and have the default timeout.
	Rate int
}

// Result describes the recovery.
type Result struct {
	// Recovery is the time from the store's return to the start of the last call that has failed or was slow.
	Recovery time.Duration
	// Unready is the first reason for which a node has failed its readiness probe, or empty.
	Unready string
}

// load is the cluster, and the calls to it.
type load struct {
	nodes []*node.Node
	add   entity.Method[int, bool, int] // its request says whether to send a message
	get   entity.Query[int, struct{}, int]
	note  entity.Method[int, struct{}, struct{}]

	calls sync.WaitGroup
	sent  atomic.Int64 // messages of calls that have succeeded
	noted atomic.Int64 // runs of note
	added atomic.Int64 // runs of add

	mu       sync.Mutex
	inFlight map[int]time.Time // when each call began
	bad      []badCall
	lastBad  time.Time // when the latest of those began
	unready  string
}

// badCall is a call that has not counted.
type badCall struct {
	began time.Time
	err   error // nil if it was only slow
}

// Run runs a scenario. It fails the test unless the outage has hurt, and the calls and messages have recovered at all.
func Run(t *testing.T, s Scenario) Result {
	l := start(t, s.Open)
	ctx, cancel := context.WithCancel(t.Context())
	defer l.calls.Wait()
	defer cancel()
	l.calls.Go(func() { l.generate(ctx, s.Rate) })
	l.awaitFullGoodput(t, time.Now())

	before := l.badCalls()
	repair := s.Break()
	time.Sleep(outage)
	repair()
	returned := time.Now()
	l.awaitFullGoodput(t, returned.Add(MaxRecovery))
	hurt := l.badCalls() - before
	if hurt == 0 {
		t.Error("the outage has not delayed any call")
	}
	sent := l.sent.Load()
	testkit.Eventually(t, testkit.Timeout, "the delivery of all messages", func() bool { return l.noted.Load() >= sent })

	l.mu.Lock()
	defer l.mu.Unlock()
	r := Result{Recovery: max(l.lastBad.Sub(returned), 0), Unready: l.unready}
	t.Logf("%d calls failed or were slow, the last %v after the return", hurt, r.Recovery)
	l.logSecondsLocked(t, returned)
	return r
}

// logSecondsLocked logs each second from a time on in which bad calls began.
func (l *load) logSecondsLocked(t *testing.T, from time.Time) {
	for second := from; !second.After(l.lastBad); second = second.Add(time.Second) {
		var slow, failed int
		var lastErr error
		for _, c := range l.bad {
			switch {
			case c.began.Before(second) || c.began.Sub(second) >= time.Second:
			case c.err == nil:
				slow++
			default:
				failed++
				lastErr = c.err
			}
		}
		if slow+failed > 0 {
			t.Logf("after %v: %d slow, %d failed: %v", second.Sub(from), slow, failed, lastErr)
		}
	}
}

func start(t *testing.T, open func() store.Store) *load {
	counter := entity.New[int]("counter")
	l := &load{
		add:      entity.NewMethod[bool, int](counter, "Add"),
		get:      entity.NewQuery[struct{}, int](counter, "Get"),
		note:     entity.NewMethod[struct{}, struct{}](entity.New[int]("journal"), "Note"),
		inFlight: map[int]time.Time{},
	}
	c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
	})
	c.Setup = func(n *node.Node) { l.serve(n, entity.NewHost(n, entity.WithStore(open()))) }
	for _, name := range []string{"a", "b", "c"} {
		l.nodes = append(l.nodes, c.Start(name))
	}
	c.Agree()
	testkit.Eventually(t, testkit.Timeout, "ready nodes", func() bool { return l.whyUnready() == "" })
	return l
}

func (l *load) serve(n *node.Node, host *entity.Host) {
	l.add.Handle(host, func(ctx *entity.Context, count *int, sends *bool) (_ *int, err error) {
		*count++
		l.added.Add(1)
		if *sends {
			_, err = l.note.Send(ctx, n, ctx.Key(), nil)
		}
		return count, err
	})
	l.get.Handle(host, func(_ *entity.Context, count *int, _ *struct{}) (*int, error) { return count, nil })
	l.note.Handle(host, func(_ *entity.Context, count *int, _ *struct{}) (*struct{}, error) {
		*count++
		l.noted.Add(1)
		return new(struct{}), nil
	})
}

func (l *load) whyUnready() string {
	for _, n := range l.nodes {
		if ready, why := n.Healthy(); !ready {
			return n.Name() + ": " + why
		}
	}
	return ""
}

// generate starts calls on schedule until ctx is done.
func (l *load) generate(ctx context.Context, rate int) {
	began := time.Now()
	for i := 0; ctx.Err() == nil; i++ {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / time.Duration(rate))))
		why := l.whyUnready()
		l.mu.Lock()
		l.unready = cmp.Or(l.unready, why)
		l.inFlight[i] = time.Now()
		l.mu.Unlock()
		l.calls.Go(func() { l.record(i, l.call(ctx, l.nodes[i/keys%len(l.nodes)], i)) })
	}
}

func (l *load) call(ctx context.Context, via rpc.Caller, i int) error {
	key := fmt.Sprint(i % keys)
	if i%queryEvery == 0 {
		_, err := l.get.Call(ctx, via, key, nil)
		return err
	}
	sends := i%messageEvery == 0
	_, err := l.add.Call(ctx, via, key, &sends)
	if sends && err == nil {
		l.sent.Add(1)
	}
	return err
}

func (l *load) record(i int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	began := l.inFlight[i]
	delete(l.inFlight, i)
	if err != nil || time.Since(began) > goodLatency {
		l.bad = append(l.bad, badCall{began, err})
		if began.After(l.lastBad) {
			l.lastBad = began
		}
	}
}

func (l *load) badCalls() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.bad)
}

// awaitFullGoodput waits until all calls have counted for a while that begins no earlier than from.
func (l *load) awaitFullGoodput(t *testing.T, from time.Time) {
	testkit.Eventually(t, testkit.Timeout, "full goodput", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, began := range l.inFlight {
			if time.Since(began) > goodLatency {
				return false
			}
		}
		return min(time.Since(from), time.Since(l.lastBad)) >= steady
	})
}
