package sim_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

var database = sim.NewDependency("postgres")

func withDatabase(nodes int) sim.Config {
	cfg := local(nodes)
	cfg.Dependencies = []*sim.Dependency{database}
	return cfg
}

// pendingCall is a call to the database in the background.
type pendingCall struct {
	ran  atomic.Bool
	done chan error
}

func startCall(ctx context.Context, n *node.Node) *pendingCall {
	call := &pendingCall{done: make(chan error, 1)}
	go func() { call.done <- database.Call(ctx, n, func() error { call.ran.Store(true); return nil }) }()
	return call
}

func (call *pendingCall) wantHanging(t *testing.T, ran bool) {
	t.Helper()
	time.Sleep(time.Second)
	if len(call.done) > 0 || call.ran.Load() != ran {
		t.Fatalf("the call has returned: %v; it has run: %v, want %v", len(call.done) > 0, call.ran.Load(), ran)
	}
}

func (call *pendingCall) want(t *testing.T, ran bool, want error) {
	t.Helper()
	if err := <-call.done; !errors.Is(err, want) || call.ran.Load() != ran {
		t.Errorf("got %v, and it has run: %v; want %v and %v", err, call.ran.Load(), want, ran)
	}
}

// onItsWay is shorter than the way to a dependency.
const onItsWay = 100 * time.Microsecond

func TestDependencyRunsOneFunctionAtATimeWithinARoundTrip(t *testing.T) {
	testsim.Test(t, withDatabase(2), func(t *testing.T, c *sim.Cluster) {
		conflict := errors.New("conflict")
		running := 0 // The race detector checks that it needs no lock.
		var calls sync.WaitGroup
		for i := range 10 {
			calls.Go(func() {
				sent := time.Now()
				var began, ended time.Time
				err := database.Call(t.Context(), c.Node(i%2), func() error {
					began = time.Now()
					if running++; running > 1 {
						t.Error("two functions run at once")
					}
					time.Sleep(time.Second)
					running--
					ended = time.Now()
					return conflict
				})
				if err != conflict || !began.After(sent) || !time.Now().After(ended) {
					t.Errorf("%v; sent at %v, and ran from %v to %v", err, sent, began, ended)
				}
			})
		}
		calls.Wait()
	})
}

func TestKilledProcessReachesNoDependency(t *testing.T) {
	for name, kill := range map[string]func(*sim.Cluster, int){"crash": (*sim.Cluster).Crash, "power-off": (*sim.Cluster).PowerOff} {
		t.Run(name, func(t *testing.T) {
			testsim.Test(t, withDatabase(2), func(t *testing.T, c *sim.Cluster) {
				old := c.Node(1)
				sent := startCall(t.Context(), old)
				time.Sleep(onItsWay)
				kill(c, 1)
				sent.want(t, true, sim.ErrDown)

				if err := c.Boot(1); err != nil {
					t.Fatal(err)
				}
				startCall(t.Context(), c.Node(1)).want(t, true, nil)
				c.Pause(1) // It concerns only the new process.
				before := time.Now()
				startCall(t.Context(), old).want(t, false, sim.ErrDown)
				if time.Since(before) == 0 {
					t.Error("the call took no time, so a retry loop would never end")
				}
			})
		})
	}
}

func TestProcessThatIsKilledDuringSetupStaysDead(t *testing.T) {
	loaded := make([]error, 0, 3)
	cfg := withDatabase(1)
	cfg.Setup = func(_ int, n *node.Node) {
		time.Sleep(time.Second)
		loaded = append(loaded, database.Call(context.Background(), n, func() error { return nil }))
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		time.AfterFunc(time.Second/2, func() {
			if c.Boot(0) == nil {
				t.Error("a second process has started")
			}
			c.Crash(0)
		})
		if err := c.Restart(0); err != nil || c.Node(0) != nil || !errors.Is(loaded[1], sim.ErrDown) {
			t.Errorf("Restart: %v; the node runs: %v; its call: %v", err, c.Node(0) != nil, loaded[1])
		}
		if err := c.Boot(0); err != nil || loaded[2] != nil {
			t.Errorf("Boot: %v; its call: %v", err, loaded[2])
		}
	})
}

func TestStopWaitsForAFlushThatRetries(t *testing.T) {
	testsim.Test(t, withDatabase(1), func(t *testing.T, c *sim.Cluster) {
		old := c.Node(0)
		time.AfterFunc(3*time.Second, c.Outage(database, sim.FailBefore))
		var flushed atomic.Bool
		go func() {
			<-old.Done()
			for database.Call(t.Context(), old, func() error { flushed.Store(true); return nil }) != nil {
				time.Sleep(time.Second)
			}
		}()
		if err := c.Stop(0); err != nil || !flushed.Load() {
			t.Errorf("Stop has returned %v; flushed: %v", err, flushed.Load())
		}
		c.PowerOff(0)
		startCall(t.Context(), old).want(t, false, sim.ErrDown)
	})
}

func TestPausedProcessNeitherSendsNorReceives(t *testing.T) {
	testsim.Test(t, withDatabase(1), func(t *testing.T, c *sim.Cluster) {
		sent := startCall(t.Context(), c.Node(0))
		time.Sleep(onItsWay)
		c.Pause(0)
		unsent := startCall(t.Context(), c.Node(0))
		sent.wantHanging(t, true)
		unsent.wantHanging(t, false)
		c.Resume(0)
		sent.want(t, true, nil)
		unsent.want(t, true, nil)

		c.Pause(0)
		unsent = startCall(t.Context(), c.Node(0))
		unsent.wantHanging(t, false)
		c.Crash(0)
		unsent.want(t, false, sim.ErrDown)
	})
}

func TestServiceFlushesAfterAGracefulStop(t *testing.T) {
	const rows = 500
	var flushed atomic.Int64
	cfg := withDatabase(1)
	cfg.Setup = func(_ int, n *node.Node) {
		go func() {
			<-n.Done()
			for range rows {
				_ = database.Call(context.Background(), n, func() error { flushed.Add(1); return nil })
			}
		}()
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		old := c.Node(0)
		if err := c.Stop(0); err != nil || flushed.Load() != rows {
			t.Fatalf("Stop has returned %v after %d rows", err, flushed.Load())
		}
		startCall(t.Context(), old).want(t, true, nil)
		time.Sleep(node.DefaultDrainTimeout)
		startCall(t.Context(), old).want(t, false, sim.ErrDown)
	})
}

func TestFlushEndsWithTheDrainTimeoutOrAKill(t *testing.T) {
	for name, test := range map[string]struct {
		kill func(*sim.Cluster, int)
		want time.Duration
	}{
		"timeout": {func(*sim.Cluster, int) {}, 3 * time.Second}, "crash": {(*sim.Cluster).Crash, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := withDatabase(1)
			cfg.Node = func(_ int, cfg *node.Config) { cfg.Limits.DrainTimeout = 3 * time.Second }
			testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				defer c.Outage(database, sim.HangBefore)()
				call := startCall(t.Context(), c.Node(0))
				time.AfterFunc(2*time.Second, func() { test.kill(c, 0) })
				before := time.Now()
				if err := c.Stop(0); err != nil || time.Since(before).Round(time.Second) != test.want {
					t.Errorf("Stop has returned %v after %v", err, time.Since(before))
				}
				call.want(t, false, sim.ErrDown)
			})
		})
	}
}

func TestOutageHidesWhetherTheFunctionRan(t *testing.T) {
	testsim.Test(t, withDatabase(2), func(t *testing.T, c *sim.Cluster) {
		for mode, ran := range map[sim.OutageMode]bool{sim.FailBefore: false, sim.FailAfter: true} {
			end := c.Outage(database, mode, 1)
			startCall(t.Context(), c.Node(1)).want(t, ran, sim.ErrOutage)
			startCall(t.Context(), c.Node(0)).want(t, true, nil)
			end()
		}
		for mode, ran := range map[sim.OutageMode]bool{sim.HangBefore: false, sim.HangAfter: true} {
			end := c.Outage(database, mode, 1)
			ctx, cancel := context.WithCancel(t.Context())
			patient := startCall(t.Context(), c.Node(1))
			impatient := startCall(ctx, c.Node(1))
			patient.wantHanging(t, ran)
			startCall(t.Context(), c.Node(0)).want(t, true, nil)
			cancel()
			impatient.want(t, ran, context.Canceled)
			end()
			end()
			patient.want(t, true, nil)
			if time.Sleep(time.Second); impatient.ran.Load() != ran {
				t.Errorf("%s: the function has run after Call returned", mode)
			}
		}
	})
}

func TestLateWriteLandsAfterItsRetry(t *testing.T) {
	testsim.Test(t, withDatabase(2), func(t *testing.T, c *sim.Cluster) {
		var stored atomic.Int64
		write := func(value int64, timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			return database.Call(ctx, c.Node(0), func() error { stored.Store(value); return nil })
		}
		time.AfterFunc(5*time.Second, c.Outage(database, sim.RunLate))
		ofCrashed := startCall(t.Context(), c.Node(1))
		if err := write(1, time.Second); !errors.Is(err, context.DeadlineExceeded) || stored.Load() != 0 {
			t.Errorf("the first write has returned %v, and stored %d", err, stored.Load())
		}
		c.Crash(1)
		ofCrashed.want(t, false, sim.ErrDown)
		if err := write(2, time.Minute); err != nil || stored.Load() != 2 {
			t.Errorf("the second write has returned %v, and stored %d", err, stored.Load())
		}
		if time.Sleep(time.Second); stored.Load() != 1 || !ofCrashed.ran.Load() {
			t.Errorf("the value is %d; the request of the crashed node has run: %v", stored.Load(), ofCrashed.ran.Load())
		}
	})
}

func TestDependenciesNeedNamesOfTheirOwn(t *testing.T) {
	for _, other := range []*sim.Dependency{nil, database, sim.NewDependency(""), sim.NewDependency("a b"), sim.NewDependency("n001"), sim.NewDependency("log")} {
		if _, err := sim.New(sim.Config{Dependencies: []*sim.Dependency{database, other}}); err == nil || !strings.Contains(err.Error(), "Dependencies[1]") {
			t.Errorf("%v: %v", other, err)
		}
	}
}

// An error would look like an outage, and the test would pass without its dependency.
func TestUnlistedDependencyPanics(t *testing.T) {
	testsim.Test(t, local(1), func(t *testing.T, c *sim.Cluster) {
		for n, want := range map[*node.Node]string{c.Node(0): "Config.Dependencies", nil: "needs the node"} {
			func() {
				defer func() {
					if text, _ := recover().(string); !strings.Contains(text, want) {
						t.Errorf("got %q, want %q", text, want)
					}
				}()
				_ = database.Call(t.Context(), n, func() error { return nil })
			}()
		}
	})
}
