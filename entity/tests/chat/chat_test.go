//go:build process && linux

package chat

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

const (
	chatIdle     = 2 * time.Second
	longSessions = 24 // each has two clients, so that its turns compete
	shortClients = 6  // each abandons one session after another, so that timers fire all the time
)

// The app in testdata/assistant runs under load through scaling, a rolling deploy and crashes. In the end, each
// session has expired and sent its history to the archive, which is compared with the turns that the
// clients made.
func TestChatSurvivesDeploysAndCrashes(t *testing.T) {
	forChatSetups(t, 0, func(t *testing.T, s entityfixture.SDK, durable bool) {
		c := startChat(t, s, durable, chatIdle)
		l := startChatLoad(c)
		l.step("start", func() {})
		l.step("join", func() { c.add() })
		l.step("leave", func() { c.leave(c.leaderOrFirst()) })
		c.changeApp("you said", "you wrote")
		for _, n := range slices.Clone(c.nodes) {
			l.step("deploy to "+n.Name, func() {
				c.leave(n)
				n.App = c.App
				n.Start()
				c.admitOnceReady(n.Node)
			})
		}
		a := &chatAudit{balancer: c, deployed: time.Now(), victim: c.leaderOrFirst()}
		other := c.nodes[(slices.Index(c.nodes, a.victim)+1)%len(c.nodes)]
		a.appCrash = l.step("kill the app of "+other.Name, func() { fault.CrashApps(c.Cluster.Cluster, other.Node) })
		a.table = c.Local.TableOf("chat")
		a.nodeCrash = l.step("kill and replace "+a.victim.Name, func() {
			c.crash(a.victim)
			a.killed = time.Now()
			c.add()
		})
		l.stop()
		a.run(l.calls)
	})
}

// chatLoad is the set of clients of a balancer.
type chatLoad struct {
	*balancer
	stop  func()
	turns [2*longSessions + shortClients]atomic.Int64 // completed by each client

	mu    sync.Mutex
	calls map[string][]*chatCall // by key
}

func startChatLoad(c *balancer) *chatLoad {
	l := &chatLoad{balancer: c, calls: map[string][]*chatCall{}}
	ctx, wg, stop := fixture.Background(c.T)
	l.stop = stop
	for client := range l.turns {
		wg.Go(func() {
			for turn := 0; ; turn++ {
				key, think := fmt.Sprint("long-", client/2), time.Duration(turn*client%8)*40*time.Millisecond
				if client >= 2*longSessions {
					key, think = fmt.Sprintf("short-%d-%d", client, turn/2), 0
				}
				if !pause.Sleep(ctx, think) || ctx.Err() != nil {
					return
				}
				call := c.say(key, fmt.Sprintf("%d/%d", client, turn))
				l.mu.Lock()
				l.calls[key] = append(l.calls[key], call)
				l.mu.Unlock()
				l.turns[client].Add(1)
			}
		})
	}
	return l
}

// period is the time of a step, including the turns that overlapped it.
type period struct{ began, ended time.Time }

func (p period) includes(t time.Time) bool { return t.After(p.began) && t.Before(p.ended) }

// step changes the cluster, and waits until it has settled and each client has made a whole turn.
func (l *chatLoad) step(name string, change func()) period {
	l.T.Helper()
	began := time.Now()
	change()
	l.Settle("chat")
	var want [len(l.turns)]int64
	for i := range want {
		want[i] = l.turns[i].Load() + 2
	}
	for i := range want {
		testkit.EventuallyWithReason(l.T, 3*chatRetryTime, func() bool { return l.turns[i].Load() >= want[i] },
			func() string { return fmt.Sprintf("client %d is stuck after %q", i, name) })
	}
	l.T.Logf("%s %s: %.1f s", began.Format("15:04:05.000"), name, time.Since(began).Seconds())
	return period{began, time.Now()}
}

// chatAudit compares the clients' turns with the archive.
type chatAudit struct {
	*balancer
	deployed            time.Time // all nodes run the new app
	appCrash, nodeCrash period
	victim              *chatNode
	killed              time.Time     // the victim had exited
	table               *router.Table // just before that

	counts     map[string]int // of events that are allowed
	violations map[string]int
}

func (a *chatAudit) violation(kind string, detail any) {
	if a.violations[kind]++; a.violations[kind] <= 5 {
		a.T.Errorf("%s: %v", kind, detail)
	}
}

// mayBeLost reports whether a turn may have been in the memory of the killed node.
func (a *chatAudit) mayBeLost(call *chatCall) bool {
	_, owner := a.table.Lookup(call.key)
	return !a.durable && owner == a.victim.Name && call.began.Before(a.killed)
}

func (a *chatAudit) run(calls map[string][]*chatCall) {
	a.counts, a.violations = map[string]int{}, map[string]int{}
	for key := range calls {
		var turns []chatTurn
		var err error
		testkit.EventuallyWithReason(a.T, testkit.Timeout, func() bool {
			turns, err = a.history(key)
			return err == nil && len(turns) == 0
		}, func() string { return fmt.Sprintf("the session %s does not expire: %v, %v", key, turns, err) })
	}
	if a.durable {
		a.awaitDeliveries()
	}
	deadline := time.Now().Add(testkit.TargetTimeout(20 * time.Second)) // for messages to an in-memory archive
	for key, calls := range calls {
		a.checkSession(calls, a.transcripts(key, calls, deadline))
	}
	n, v := a.counts, a.violations
	a.T.Logf("%d sessions, %d turns acknowledged, %d retried, %d aborted, %d unknown, %d timers applied, %d sessions lost with the killed node; "+
		"%d turns lost otherwise, %d stale, %d committed twice, %d timers applied twice, %d early",
		len(calls), n["acknowledged"], n["retried"], n["aborted"], n["unknown"], n["timers"], n["lost"],
		v["lost"], v["stale"], v["committed twice"], v["timer applied twice"], v["expired early"])
	if !a.durable && n["lost"] == 0 {
		a.T.Error("the killed node held no session")
	}
}

// awaitDeliveries waits until the store holds no timer or message, whether pending or dead.
func (a *chatAudit) awaitDeliveries() {
	var left any
	testkit.EventuallyWithReason(a.T, testkit.Timeout, func() bool {
		for _, status := range []store.Status{store.Pending, store.Dead} {
			if messages, err := a.Messages(status); err != nil || len(messages) > 0 {
				left = fmt.Sprintf("%v: %+v, %v", status, messages, err)
				return false
			}
		}
		return true
	}, func() string { return fmt.Sprint("timers or messages remain: ", left) })
}

// transcripts reads the archive of a key, until it has all acknowledged turns or the deadline passes.
func (a *chatAudit) transcripts(key string, calls []*chatCall, deadline time.Time) (all []transcript) {
	isMissing := func(call *chatCall) bool {
		return call.problem == nil && !a.mayBeLost(call) && !slices.ContainsFunc(all, func(t transcript) bool {
			return slices.ContainsFunc(t.Turns, func(turn chatTurn) bool { return turn.Text == call.text })
		})
	}
	var err error
	testkit.EventuallyWithReason(a.T, testkit.Timeout, func() bool {
		var reply *[]transcript
		if reply, err = readArchive.Call(a.T.Context(), a.Local, nil, rpc.Key(key)); err != nil {
			return false
		}
		all = *reply
		return !slices.ContainsFunc(calls, isMissing) || time.Now().After(deadline)
	}, func() string { return fmt.Sprint("cannot read the archive: ", err) })
	return all
}

func (a *chatAudit) checkSession(calls []*chatCall, transcripts []transcript) {
	byText, committed := map[string]*chatCall{}, map[*chatCall]bool{}
	for _, call := range calls {
		byText[call.text] = call
	}
	for _, t := range transcripts {
		a.counts["timers"]++
		if len(t.Turns) == 0 || committed[byText[t.Turns[0].Text]] {
			a.violation("timer applied twice", fmt.Sprint(calls[0].key, transcripts))
			continue
		}
		for i, turn := range t.Turns {
			call := byText[turn.Text]
			if call == nil {
				a.T.Fatalf("%s has the turn %v of another session", calls[0].key, turn)
			}
			if committed[call] {
				a.violation("committed twice", call)
			}
			committed[call] = true
			a.checkCommitted(call, i+1, turn.Answer)
			if t.Archived.Sub(call.began) < chatIdle {
				a.violation("expired early", fmt.Sprint(call, " at ", t.Archived))
			}
		}
	}
	lost := 0
	for _, call := range calls {
		a.checkOutcome(call)
		if call.problem == nil && !committed[call] {
			if a.mayBeLost(call) {
				lost = 1
			} else {
				a.violation("lost", call)
			}
		}
	}
	a.counts["lost"] += lost
}

// checkCommitted checks a turn that is at a position in a history. Its answer says how long the
// history was that the app saw, and which version of the app that was.
func (a *chatAudit) checkCommitted(call *chatCall, position int, answer string) {
	switch {
	case call.problem != nil && call.problem.Outcome != "unknown":
		a.violation("committed although it failed", call)
	case !strings.HasPrefix(answer, fmt.Sprintf("Turn %d:", position)), call.problem == nil && call.number != position:
		a.violation("stale", fmt.Sprintf("%v is turn %d with the answer %q", call, position, answer))
	case call.problem == nil && call.streamed != answer && (call.streamed != "" || call.retries == 0): // a deduplicated retry has no chunks
		a.violation("wrong chunks", fmt.Sprintf("%v has the answer %q", call, answer))
	case call.began.After(a.deployed) && !strings.Contains(answer, "you wrote"):
		a.violation("answered by the old app", call)
	}
}

// checkOutcome allows a turn to fail only during a crash, and only in the documented ways.
func (a *chatAudit) checkOutcome(call *chatCall) {
	a.counts["retried"] += min(call.retries, 1)
	switch p := call.problem; {
	case p == nil:
		a.counts["acknowledged"]++
	case p.Code == "Aborted" && p.Outcome == "answered" && (a.appCrash.includes(call.ended) || a.nodeCrash.includes(call.ended)):
		a.counts["aborted"]++
	case p.Outcome == "unknown" && !a.durable && a.nodeCrash.includes(call.ended):
		a.counts["unknown"]++
	default:
		a.violation("failed", call)
	}
}
