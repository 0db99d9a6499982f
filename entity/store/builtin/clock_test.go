package builtin_test

import (
	"bytes"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const year = 365 * 24 * time.Hour

// alarms is an app whose entities count their calls and the ticks of their timers, and expire after 30 days.
type alarms struct {
	c         *cluster
	add, tick entity.Method[int, int, int]
	set       entity.Method[int, alarm, struct{}]
	now       *atomic.Pointer[time.Time] // as the latest Set has seen it
}

type alarm struct {
	In, Every time.Duration
	FromNow   time.Duration
	At        time.Time
	Cron      string
}

func serveAlarms(c *cluster) *alarms {
	kind := entity.New[int]("alarm", entity.Expire(720*time.Hour))
	a := &alarms{c, entity.NewMethod[int, int](kind, "Add"), entity.NewMethod[int, int](kind, "Tick"), entity.NewMethod[alarm, struct{}](kind, "Set"), new(atomic.Pointer[time.Time])}
	c.serve = func(n *node.Node, s store.Store) {
		host := entity.NewHost(n, entity.WithStore(s))
		for _, m := range []entity.Method[int, int, int]{a.add, a.tick} {
			m.Handle(host, func(_ *entity.Context, sum, n *int) (*int, error) { *sum += *n; return sum, nil })
		}
		a.set.Handle(host, func(ctx *entity.Context, _ *int, req *alarm) (*struct{}, error) {
			when := entity.After(req.In)
			a.now.Store(new(ctx.Now()))
			switch {
			case req.FromNow > 0:
				when = entity.At(ctx.Now().Add(req.FromNow))
			case req.Every > 0:
				when = entity.Every(req.Every)
			case req.Cron != "":
				when = entity.Cron(req.Cron, "")
			case !req.At.IsZero():
				when = entity.At(req.At)
			}
			return nil, a.tick.SetTimer(ctx, "tick", when, new(1))
		})
	}
	return a
}

func (a *alarms) arm(key string, when alarm) {
	a.c.t.Helper()
	if _, err := a.set.Call(a.c.t.Context(), a.c.Nodes()[0], key, &when, rpc.Timeout(30*time.Second)); err != nil {
		a.c.t.Fatal(err)
	}
}

func (a *alarms) addTo(key string, n int, opts ...rpc.CallOption) int {
	a.c.t.Helper()
	sum, err := a.add.Call(a.c.t.Context(), a.c.Nodes()[0], key, &n, append(opts, rpc.Timeout(30*time.Second))...)
	if err != nil {
		a.c.t.Fatal(err)
	}
	return *sum
}

func (a *alarms) want(sums map[string]int) {
	a.c.t.Helper()
	for key, want := range sums {
		if got := a.addTo(key, 0); got != want {
			a.c.t.Errorf("%s has %d at %v; want %d", key, got, time.Now(), want)
		}
	}
}

func (c *cluster) skew(by time.Duration, names ...string) {
	for _, name := range names {
		c.skews.Store(name, by)
	}
}

// wantStoreTime checks that store time is true time, which is how it has started.
func (c *cluster) wantStoreTime() {
	c.t.Helper()
	info, err := c.store(c.anyNode()).Info(c.t.Context())
	if err != nil || time.Since(info.Now).Abs() > time.Second {
		c.t.Errorf("store time is %v at %v: %v", info.Now, time.Now(), err)
	}
}

func TestClockJumpChangesNothingStored(t *testing.T) {
	for _, jump := range testkit.Size([]time.Duration{year}, []time.Duration{year, -20 * year, 90 * time.Second}) {
		for name, wrong := range map[string]int{"leader": 1, "all": 3} {
			subScenario(t, fmt.Sprint(name, jump), func(t *testing.T, c *cluster) {
				a, voters := serveAlarms(c), c.create("a", "b", "c")
				a.addTo("kept", 1, rpc.IdempotencyKey("once"))
				a.arm("week", alarm{In: 7 * 24 * time.Hour})
				a.arm("delay", alarm{In: 100 * time.Second})
				a.arm("rate", alarm{Every: 25 * time.Second})
				c.skew(jump, voters[:wrong]...)
				time.Sleep(40 * time.Second)
				if s := c.status("b"); wrong == 1 && (s.SkewOf != voters[0] || math.Abs(s.Skew-jump.Seconds()) > 1) {
					t.Errorf("the status has a skew of %v s on %q", s.Skew, s.SkewOf)
				}
				a.addTo("kept", 1, rpc.IdempotencyKey("once"))
				c.crash(voters[1]) // it restarts with the clock that it has now
				c.start(voters[1])
				c.skew(0, voters...)
				time.Sleep(50 * time.Second)
				a.want(map[string]int{"kept": 1, "week": 0, "delay": 0, "rate": 3})
				time.Sleep(15 * time.Second)
				a.want(map[string]int{"delay": 1, "rate": 4})
				c.wantStoreTime()
			})
		}
	}
}

func TestMinorityClockDoesNotAffectTimeOfDay(t *testing.T) {
	for _, wrong := range []string{"a", "c"} { // the first also keeps the offset
		subScenario(t, wrong, func(t *testing.T, c *cluster) {
			c.skew(year, wrong)
			a := serveAlarms(c)
			c.create("a", "b", "c")
			a.arm("at", alarm{At: time.Now().Add(100 * time.Second)})
			a.arm("cron", alarm{Cron: "@daily"})
			time.Sleep(98 * time.Second)
			a.want(map[string]int{"at": 0})
			time.Sleep(4 * time.Second)
			a.want(map[string]int{"at": 1, "cron": 0})
			if got := c.nodeMetric(wrong, `meshnode_clock_skew_seconds{clock="node"}`); math.Abs(got-year.Seconds()) > 1 {
				t.Errorf("the metric is %v", got)
			}
		})
	}
}

func TestTimeOfDayFollowsTheMajorityBothWays(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a := serveAlarms(c)
		c.create("a", "b", "c")
		a.arm("soon", alarm{At: time.Now().Add(time.Hour)})
		a.arm("later", alarm{At: time.Now().Add(year + 5*time.Minute)})
		a.arm("cron", alarm{Cron: "* * * * *"})
		c.skew(year, "b", "c")
		time.Sleep(time.Minute)
		a.want(map[string]int{"soon": 0})
		c.confirmTime(time.Now().Add(year), nil)
		time.Sleep(10 * time.Second)
		a.want(map[string]int{"soon": 1, "later": 0})

		c.skew(-time.Hour, "b", "c")
		time.Sleep(time.Minute)
		due := time.Now().Add(3 * time.Minute)
		a.arm("set while behind", alarm{At: due})
		c.skew(0, "b", "c")
		time.Sleep(time.Until(due) - 2*time.Second)
		a.want(map[string]int{"set while behind": 0})
		ticks := a.addTo("cron", 0)
		time.Sleep(4 * time.Second)
		a.want(map[string]int{"set while behind": 1})
		time.Sleep(116 * time.Second)
		a.want(map[string]int{"later": 0, "cron": ticks + 2})
	})
}

func TestDowntimeCountsAsTheMajoritySays(t *testing.T) {
	for name, second := range map[string]time.Duration{"agreeing": 0, "ahead": year} {
		subScenario(t, name, func(t *testing.T, c *cluster) {
			a, voters := serveAlarms(c), c.create("a", "b", "c")
			a.addTo("kept", 1, rpc.IdempotencyKey("once"))
			a.arm("passed", alarm{In: 50 * time.Minute})
			a.arm("pending", alarm{In: 70 * time.Minute})
			c.crash(voters...)
			time.Sleep(55 * time.Minute)
			c.skew(second, "a")
			c.start("a", "b")
			a.arm("new", alarm{In: 10 * time.Minute})
			c.start("c")
			time.Sleep(20 * time.Second)
			a.addTo("kept", 1, rpc.IdempotencyKey("once"))
			a.want(map[string]int{"kept": 1, "passed": 1, "pending": 0, "new": 0})
			c.wantStoreTime()
		})
	}
}

// If the clock resumed behind, the next node to measure the downtime would step it, and new timers would be early.
func TestSilentMemberDoesNotMakeTheClockResumeBehind(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		a.addTo("kept", 1)
		c.crash(voters...)
		time.Sleep(time.Minute)
		c.start("a", "x")
		time.Sleep(time.Second)
		c.Freeze("x")
		defer c.Resume("x")
		c.start("b", "c")
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if info, err := c.store("a").Info(t.Context()); err == nil && !info.Resumed && time.Since(info.Now).Abs() > 50*time.Millisecond {
				t.Fatalf("the store's clock lags by %v", time.Since(info.Now))
			}
		}
		c.wantStoreTime()
	})
}

func TestRunningNodeKeepsTimeWhileAllVotersRestart(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.start("x")
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		a.addTo("kept", 1)
		if _, err := c.store("x").Info(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.crash(voters...)
		time.Sleep(2 * time.Minute)
		c.serve = nil // so no node measures the downtime
		c.start(voters...)
		c.fill("x", 1)
		c.wantStoreTime()
	})
}

// Version 0.1 could leave store time far ahead, with versions to match.
func TestBackupOfStoreThatIsAheadIsRestored(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		if err := c.store("a").Advance(t.Context(), time.Now().Add(year)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		a.addTo("kept", 1, rpc.IdempotencyKey("once"))
		due := time.Now().Add(2 * time.Minute)
		a.arm("delay", alarm{In: 2 * time.Minute})
		a.arm("at", alarm{At: due})
		var file bytes.Buffer
		summary, err := backup.Download(t.Context(), c.Node("a"), &file)
		if err != nil {
			t.Fatal(err)
		}
		c.crash(voters...)
		clear(c.acked)
		c.create("d", "e", "f")
		a.addTo("kept", 5, rpc.IdempotencyKey("too early"))
		if _, err := backup.Upload(t.Context(), c.Node("d"), &file, summary, backup.Options{Replace: true, Foreign: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(due) - 2*time.Second)
		a.addTo("kept", 1, rpc.IdempotencyKey("once"))
		a.want(map[string]int{"kept": 1, "delay": 0, "at": 0})
		testkit.Eventually(t, 5*time.Second, "both timers", func() bool { return a.addTo("delay", 0)+a.addTo("at", 0) == 2 })
		if got := a.addTo("kept", 5, rpc.IdempotencyKey("too early")); got != 6 {
			t.Errorf("a call whose write was discarded has returned %d; want it to run again", got)
		}
	})
}
