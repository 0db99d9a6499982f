//go:build process && linux

package workload

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/linearize/collections"
	"github.com/meshnode/meshnode/entity/internal/checks/linearize/transactions"
	"github.com/meshnode/meshnode/entity/internal/linearize"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

const (
	activeLogs    = 16   // keys that are called at the same time
	idsPerKeySet  = 4000 // after this many appends the load moves to new keys, to keep states small
	logCallPeriod = 10 * time.Millisecond
	logCallLimit  = 32 // concurrent calls per route
)

// Logs calls logs, collections and transactions, and records the history.
type Logs struct {
	cluster *entityfixture.Cluster
	stop    func()
	began   time.Time
	period  time.Duration // between the calls of a route; 0: logCallPeriod
	ids     atomic.Uint64
	history linearize.History

	calls, acked atomic.Int64 // completed calls to logs, and the successful ones
	backOffs     atomic.Int64 // how often the period has doubled

	collections  collections.Workload
	transactions transactions.Workload

	mu      sync.Mutex
	parents []parentEntry
}

// LogState mirrors the state of the log entity in command entityworker.
type LogState struct{ IDs []uint64 }

// LogEntry mirrors the request of AppendLog, which command entityworker documents.
type LogEntry struct {
	ID, Child uint64
	To        string
	Delay     time.Duration
}

// The methods of a log.
var (
	AppendLog = rpc.NewMethod[LogEntry, int]("log.Append")
	ReadLog   = rpc.NewMethod[struct{}, LogState]("log.Read")
)

// StartLogs calls entity workers over several routes: from Local, and from a client of each node. period is the time
// between the calls of a route; 0 means 10 ms.
func StartLogs(c *entityfixture.Cluster, period time.Duration) *Logs {
	c.AwaitOwners("log")
	ctx, callers, stop := fixture.Background(c.T)
	l := &Logs{cluster: c, stop: stop, began: time.Now(), period: period}
	callers.Go(func() { l.run(ctx, c.Local) })
	if !testkit.EnforcesTargets() {
		callers.Go(func() { l.backOffWhileFailing(ctx) })
	}
	for _, n := range c.Nodes() {
		callers.Go(func() { l.runThrough(ctx, n.Addr) })
	}
	testkit.Eventually(c.T, testkit.Timeout, "the load starts", func() bool { return l.ids.Load() > 300 })
	return l
}

// RepeatUntilEnough calls faults, and repeats that until enough calls have succeeded for Check. On a slow machine few do.
func (l *Logs) RepeatUntilEnough(faults func()) {
	faults()
	for giveUp := time.Now().Add(2 * testkit.Timeout); !l.hasEnoughAnswers() && time.Now().Before(giveUp); {
		faults()
	}
	l.cluster.T.Logf("faults for %.0f s, finally with a call every %v per route", time.Since(l.began).Seconds(), l.currentPeriod())
}

// parentEntry is an append that sets a timer or sends a message.
type parentEntry struct {
	LogEntry
	key  string
	call int64
}

func (l *Logs) now() int64 { return int64(time.Since(l.began)) }

// keys returns the number of logs that may have been called.
func (l *Logs) keys() int { return int(l.ids.Load()/idsPerKeySet+1) * activeLogs }

// hasEnoughAnswers reports whether so many calls have succeeded that the checks can show something.
func (l *Logs) hasEnoughAnswers() bool {
	const minAcked = 300 // so that dozens of them have set a timer, or sent a message
	_, enoughCollections := l.collections.Count()
	_, enoughTransactions := l.transactions.Count()
	return l.acked.Load() >= minAcked && enoughCollections && enoughTransactions
}

func logKey(i int) string { return fmt.Sprint("log-", i) }

func (l *Logs) pickKey() string { return logKey(l.keys() - 1 - rand.IntN(activeLogs)) }

func (l *Logs) currentPeriod() time.Duration {
	return cmp.Or(l.period, logCallPeriod) << l.backOffs.Load()
}

// backOffWhileFailing halves the rate whenever most calls have failed for longer than a round of faults
// lasts, until ctx is done. Otherwise a slow machine would never recover from its backlog.
func (l *Logs) backOffWhileFailing(ctx context.Context) {
	const (
		window    = 8 * time.Second
		maxPeriod = 160 * time.Millisecond
	)
	for l.currentPeriod() < maxPeriod {
		calls, acked := l.calls.Load(), l.acked.Load()
		if !pause.Sleep(ctx, window) {
			return
		}
		if l.acked.Load()-acked < (l.calls.Load()-calls)/4 {
			l.backOffs.Add(1)
		}
	}
}

// run makes calls through c at a steady rate until ctx is done, and then waits for them.
func (l *Logs) run(ctx context.Context, c rpc.Caller) {
	var calls sync.WaitGroup
	defer calls.Wait()
	slots := make(chan struct{}, logCallLimit)
	caller := func(*rand.Rand) rpc.Caller { return c }
	tick := time.NewTicker(l.currentPeriod())
	defer tick.Stop()
	for ; ctx.Err() == nil; <-tick.C {
		tick.Reset(l.currentPeriod())
		if rand.IntN(5) == 0 {
			calls.Go(func() { l.collections.Burst(rand.New(rand.NewPCG(rand.Uint64(), 0)), caller) })
		}
		if rand.IntN(15) == 0 {
			calls.Go(func() { l.transactions.Burst(rand.New(rand.NewPCG(rand.Uint64(), 0)), caller) })
		}
		select {
		case slots <- struct{}{}:
			calls.Go(func() { l.call(c); <-slots })
		default:
		}
	}
}

// runThrough is run with a client that routes by the table of the member at addr. A client moves to
// another member after a failure, so it is replaced regularly.
func (l *Logs) runThrough(ctx context.Context, addr string) {
	for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
		session, cancel := context.WithTimeout(ctx, 10*time.Second)
		if c, err := client.Dial(session, addr, client.Config{}); err == nil {
			l.run(session, c)
			c.Close()
		}
		cancel()
	}
}

// call makes one random call. Its timeout is shorter than some faults, so that outcomes are unknown.
func (l *Logs) call(c rpc.Caller) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	op := linearize.Op{Key: l.pickKey(), Call: l.now()}
	switch key, choice := rpc.Key(op.Key), rand.IntN(10); {
	case choice < 3:
		state, err := ReadLog.Call(ctx, c, nil, key)
		if op.Outcome = linearize.OutcomeOf(err); err == nil {
			op.Length = len(state.IDs)
		}
	case choice < 4:
		op.ID, op.Outcome = l.ids.Add(1), linearize.Unknown
		if _, err := AppendLog.Send(ctx, c, &LogEntry{ID: op.ID}, key); err == nil {
			op.Outcome = linearize.Accepted
		}
	default:
		entry := l.newEntry(op)
		length, err := AppendLog.Call(ctx, c, &entry, key)
		if op.ID, op.Outcome = entry.ID, linearize.OutcomeOf(err); err == nil {
			op.Length = *length
		}
	}
	op.Return = l.now()
	l.calls.Add(1)
	if op.Outcome == linearize.Acked {
		l.acked.Add(1)
	}
	l.history.Add(op)
}

// newEntry returns the request of an append. One in five sets a timer, and as many send a message.
func (l *Logs) newEntry(op linearize.Op) LogEntry {
	e := LogEntry{ID: l.ids.Add(1)}
	switch rand.IntN(5) {
	case 0:
		e.Child, e.Delay = l.ids.Add(1), rand.N(time.Second)
	case 1:
		e.Child, e.To = l.ids.Add(1), l.pickKey()
	default:
		return e
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.parents = append(l.parents, parentEntry{e, op.Key, op.Call})
	return e
}

// addChildren adds the timers and messages of the applied appends to the history. Each must be
// applied once, and a timer not early. Those of other appends must not be. Call it after the load.
func (l *Logs) addChildren(logs map[string][]uint64) (timers, messages int) {
	for _, p := range l.parents {
		if !slices.Contains(logs[p.key], p.ID) {
			continue
		}
		op := linearize.Op{Key: p.To, ID: p.Child, Call: p.call + int64(p.Delay), Outcome: linearize.Accepted}
		if p.To == "" {
			op.Key = p.key
			timers++
		} else {
			messages++
		}
		l.history.Add(op)
	}
	return timers, messages
}
