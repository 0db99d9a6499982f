package builtin_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func (c *cluster) confirmTime(now time.Time, want error) {
	c.t.Helper()
	if _, err := admin.StoreConfirmTime.Call(c.t.Context(), c.Node("b"), &admin.ConfirmTimeRequest{Now: now}); !errors.Is(err, want) {
		c.t.Fatalf("the confirmation has returned %v; want %v", err, want)
	}
}

// wantClocks checks the status and the metrics, to within a few minutes.
func (c *cluster) wantClocks(unconfirmed, late time.Duration) {
	c.t.Helper()
	near := func(seconds float64, want time.Duration) bool {
		return math.Abs(seconds-want.Seconds()) <= min(want, 3*time.Minute).Seconds()
	}
	s := c.status("b")
	warns := strings.Contains(fmt.Sprint(s.Warnings), "confirm-time")
	if !near(s.Unconfirmed, unconfirmed) || !near(s.Late, late) || warns != (unconfirmed > 0) {
		c.t.Errorf("the status is %+v; want %v unconfirmed, and %v late", s, unconfirmed, late)
	}
	if c.nodeMetric("c", "meshnode_clock_unconfirmed_seconds") != s.Unconfirmed || c.nodeMetric("c", "meshnode_clock_late_seconds") != s.Late {
		c.t.Error("the metrics differ from the status")
	}
}

func TestWrongClocksAtBootEndNothingEarly(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		a.addTo("kept", 1, rpc.IdempotencyKey("once"))
		a.arm("week", alarm{In: 7 * 24 * time.Hour})
		a.arm("soon", alarm{In: 70 * time.Minute})
		a.arm("at", alarm{At: time.Now().Add(70 * time.Minute)})
		a.arm("cron", alarm{Cron: "@daily"})
		unchanged := map[string]int{"kept": 1, "week": 0, "soon": 0, "at": 0, "cron": 0}
		for range 3 { // The restarts do not add up.
			c.crash(voters...)
			c.skew(year, "a", "b")
			c.start(voters...)
			time.Sleep(40 * time.Second)
			a.want(unchanged)
			a.addTo("kept", 1, rpc.IdempotencyKey("once"))
			c.wantClocks(year-time.Hour, year-time.Hour)
		}
		c.confirmTime(time.Now(), rpc.FailedPrecondition)

		c.skew(0, voters...)
		time.Sleep(30 * time.Second)
		c.wantClocks(0, 0)
		a.want(unchanged)
	})
}

func TestNowIsRightAfterANightWithoutAConfirmation(t *testing.T) {
	for _, confirms := range []bool{false, true} {
		scenario(t, func(t *testing.T, c *cluster) {
			a, voters := serveAlarms(c), c.create("a", "b", "c")
			a.arm("earlier", alarm{At: time.Now().Add(6 * time.Hour)})
			c.crash(voters...)
			time.Sleep(12 * time.Hour)
			c.start(voters...)
			a.arm("at", alarm{FromNow: 3 * time.Minute})
			a.arm("cron", alarm{Cron: "* * * * *"})
			if lag := time.Since(*a.now.Load()); lag.Abs() > time.Second {
				t.Errorf("Now is %v behind", lag)
			}
			time.Sleep(time.Minute)
			a.want(map[string]int{"earlier": 0})
			if confirms {
				c.confirmTime(time.Now(), nil)
			}
			time.Sleep(115 * time.Second)
			a.want(map[string]int{"at": 0})
			time.Sleep(6 * time.Second)
			a.want(map[string]int{"at": 1, "cron": 3})
		})
	}
}

func TestTimerThatIsSetByWrongClocksOutlastsTheirCorrection(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		a.addTo("kept", 1)
		c.crash(voters...)
		c.skew(year, voters...)
		c.start(voters...)
		a.arm("at", alarm{FromNow: 2 * time.Minute})
		a.arm("cron", alarm{Cron: "* * * * *"})
		c.skew(0, voters...)
		time.Sleep(110 * time.Second)
		a.want(map[string]int{"at": 0})
		time.Sleep(100 * time.Second)
		a.want(map[string]int{"at": 1})
		if ticks := a.addTo("cron", 0); ticks < 3 {
			t.Errorf("%d ticks; want one each minute", ticks)
		}
	})
}

func TestWrongMajorityThatFormsAfterTheBootIsNotFollowed(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		a.arm("at", alarm{At: time.Now().Add(10 * time.Minute)})
		c.crash(voters...)
		c.skew(year, "b", "c")
		c.start("a", "b")
		time.Sleep(30 * time.Second)
		c.start("c")
		time.Sleep(40 * time.Second)
		a.want(map[string]int{"at": 0})
		c.wantClocks(year, 0)
	})
}

func TestTimeOfDayAwaitsConfirmationAfterLongStop(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		a.arm("credited", alarm{In: 50 * time.Minute})
		a.arm("late", alarm{In: 62 * time.Minute})
		a.arm("at", alarm{At: time.Now().Add(5 * time.Hour)})
		a.arm("cron", alarm{Cron: "@daily"})
		c.crash(voters...)
		time.Sleep(50 * time.Hour)
		c.start(voters...)
		time.Sleep(40 * time.Second)
		a.want(map[string]int{"credited": 1, "late": 0, "at": 0, "cron": 0})
		c.wantClocks(49*time.Hour, 49*time.Hour)

		c.confirmTime(time.Now(), nil)
		time.Sleep(10 * time.Second)
		a.want(map[string]int{"late": 0, "at": 1, "cron": 1})
		c.wantClocks(0, 49*time.Hour)
		time.Sleep(90 * time.Second)
		a.want(map[string]int{"late": 1})
	})
}

func TestIdleTimeIsNoDowntime(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a, voters := serveAlarms(c), c.create("a", "b", "c")
		a.arm("week", alarm{In: 7 * 24 * time.Hour})
		time.Sleep(6 * time.Minute)
		c.crash(voters...)
		time.Sleep(58 * time.Minute)
		c.start(voters...)
		time.Sleep(20 * time.Second)
		c.wantClocks(0, 0)
		c.wantStoreTime()
	})
}
