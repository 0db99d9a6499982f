package gotest

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/sim/scenario"
)

// bugEnv selects how TestSubject fails.
const bugEnv = "GOTEST_BUG"

const janitor = "github.com/meshnode/meshnode/sim/gotest.startJanitor"

var (
	get      = rpc.NewMethod[struct{}, struct{}]("subject.Get")
	database = sim.NewDependency("postgres")
)

// serveSubject starts one process of TestSubject.
func serveSubject(bug string, n *node.Node) {
	if bug == "no handler" {
		return
	}
	get.Handle(n, func(ctx context.Context, _ *struct{}) (*struct{}, error) {
		switch bug {
		case "handler":
			panic("in the handler")
		case "error":
			return nil, rpc.Errorf(rpc.PermissionDenied, "not for you")
		case "silence":
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return nil, database.Call(ctx, n, func() error { return nil })
	})
	switch bug {
	case "leak":
		go leak()
	case "allowed leak":
		startJanitor[int]()
	case "slow setup":
		time.Sleep(2 * time.Second)
	}
}

func leak() { time.Sleep(time.Hour) }

// startJanitor starts a goroutine that nobody can stop.
func startJanitor[T any]() {
	go func() {
		for range time.Tick(time.Minute) {
		}
	}()
}

// TestSubject is the simulation that the other tests run in a process.
func TestSubject(t *testing.T) {
	bug := os.Getenv(bugEnv)
	cfg := sim.Config{
		Seed: 1, Profile: membership.Local, Table: router.Params{Partitions: 64}, Dependencies: []*sim.Dependency{database},
		Setup:      func(_ int, n *node.Node) { serveSubject(bug, n) },
		AllowLeaks: []string{janitor},
	}
	if bug == "mutex" {
		cfg.Stall = time.Second
	}
	var inside chan struct{}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		inside = make(chan struct{})
		began := c.Now()
		c.Chaos(t, sim.ChaosConfig{Duration: 5 * time.Second}, func(ctx context.Context, n *node.Node, _ *rand.Rand) {
			_ = get.Notify(ctx, n, nil, rpc.Peer("n002"))
			if isQuiet := bug == "late calls" && (c.Now()-began < 2*time.Second || n.Name() == "n001"); !isQuiet {
				_, _ = get.Call(ctx, n, nil, rpc.Peer("n001"), rpc.Timeout(time.Second))
			}
		})
		t.Log("no error")
		failAfterChaos(t, c, bug)
	})
	if bug == "channel" {
		close(inside)
	}
}

func failAfterChaos(t *testing.T, c *sim.Cluster, bug string) {
	switch bug {
	case "assertion":
		t.Error("wrong")
	case "exit":
		syscall.Exit(0)
	case "skip":
		t.SkipNow()
	case "panic":
		panic("in the test")
	case "test leak":
		go leak()
	case "allowed leak":
		startJanitor[string]()
	case "subtest":
		t.Run("inner", func(*testing.T) {})
	case "fatal log":
		log.Fatal("out of luck")
	case "logs":
		time.Sleep(time.Minute + 1234*time.Millisecond - c.Now())
		slog.Info("by slog", "key", "alice")
		log.Print("by log")
		slog.New(slog.NewJSONHandler(os.Stderr, nil)).Info("by a handler")
	case "mutex":
		var mu sync.Mutex
		for range 2 {
			mu.Lock()
		}
	}
}

func thisPackage(t *testing.T) *Package {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return &Package{Dir: ".", timeout: 5 * time.Minute, binary: self}
}

func TestEachKindOfFailureIsRecognized(t *testing.T) {
	for bug, want := range map[string]string{
		"assertion": ": wrong", "panic": "panic: in the test", "handler": "panic: in the handler", "leak": "leak: ",
		"exit": "exit status 0", "mutex": Hang + ": ", "fatal log": "out of luck",
		"test leak":  `AllowLeaks: []string{"` + janitor + `", "github.com/meshnode/meshnode/sim/gotest.leak"}`,
		"no handler": "no answer: no answer: no server", "silence": "no answer: no answer: no server",
		"channel": "move that code into the function", "subtest": "Call that method before sim.Test",
	} {
		t.Run(bug, func(t *testing.T) {
			t.Setenv(bugEnv, bug)
			_, r, err := thisPackage(t).RunSeed(t.Context(), "TestSubject", 1)
			if err != nil {
				t.Fatal(err)
			}
			if r.Held() || !strings.Contains(r.Broken[0].Invariant+": "+r.Broken[0].Detail, want) {
				t.Errorf("want %q, got %+v", want, r.Broken)
			}
		})
	}
}

// runSubject runs TestSubject with these faults, and expects a pass.
func runSubject(t *testing.T, bug, timeline string, logs io.Writer) *scenario.Result {
	t.Helper()
	t.Setenv(bugEnv, bug)
	s, err := scenario.ParseSchedule(strings.NewReader("{test: TestSubject, seed: 1, nodes: 3, duration: 5s, timeline: [" + timeline + "]}"))
	if err != nil {
		t.Fatal(err)
	}
	r, err := thisPackage(t).Run(t.Context(), s, logs)
	if err != nil || !r.Held() {
		t.Fatalf("%+v: %v", r, err)
	}
	return r
}

func TestAllowedLeaksPass(t *testing.T) { runSubject(t, "allowed leak", "", nil) }

func TestOperationsAreCountedAndAnErrorIsAnAnswer(t *testing.T) {
	if got := runSubject(t, "", "", nil).Operations; got.Count < 100 || got.Calls != got.Count || got.Succeeded != got.Count || got.DependencySucceeded < got.Count {
		t.Errorf("without faults: %+v", *got)
	}
	if got := runSubject(t, "error", "", nil).Operations; got.Answered != got.Count || got.Succeeded != 0 {
		t.Errorf("with errors: %+v", *got)
	}
}

func TestFaultsAloneDoNotLeaveAllCallsUnanswered(t *testing.T) {
	if got := runSubject(t, "late calls", "{at: 1s, do: power-off, nodes: 1, for: 10s}", nil).Operations; got.Answered == 0 || got.Answered == got.Calls {
		t.Errorf("%+v", *got)
	}
}

func TestSlowSetupDelaysNoFaultOfAnotherNode(t *testing.T) {
	r := runSubject(t, "slow setup", `{at: 1s, do: add, count: 1}, {at: 1.1s, do: crash, nodes: 3, for: 1s},
		{at: 1.2s, do: crash, nodes: 0, for: 0.1s}, {at: 2s, do: pause, nodes: 0, for: 2s}, {at: 2.5s, do: crash, nodes: 2, for: 1s}`, nil)
	var got []string
	for _, f := range r.Faults {
		got = append(got, fmt.Sprintf("%s %s at %.1f", f.Do, f.Nodes[0], f.AtS-r.Faults[0].AtS))
	}
	if want := []string{"add n003 at 0.0", "crash n000 at 0.2", "crash n002 at 1.5", "crash n003 at 2.0", "pause n000 at 2.3"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOutageHasALane(t *testing.T) {
	r := runSubject(t, "", "{at: 1s, do: outage, dependency: postgres, mode: fail-after, nodes: 1, for: 1s},"+
		"{at: 3s, do: outage, dependency: postgres, mode: hang-before, nodes: 1, for: 0.5s}", nil)
	lanes := fmt.Sprintf("%+v", r.Lanes)
	for _, want := range []string{"outage: postgres, fail-after", "Node:postgres", "outage for n001", "from n001: runs after 0.", "from n001: " + sim.ErrOutage.Error()} {
		if !strings.Contains(lanes, want) {
			t.Errorf("%q is not in %s", want, lanes)
		}
	}
}

func TestApplicationLogsAppearInVirtualTime(t *testing.T) {
	var logs strings.Builder
	lanes := runSubject(t, "logs", "", &logs).Lanes
	lane := lanes[len(lanes)-1]
	if lane.Node != scenario.LogLane || len(lane.Events) != 3 {
		t.Fatalf("the last lane is %+v", lane)
	}
	for i, want := range []string{"INFO by slog key=alice", "by log", "by a handler"} {
		line := regexp.MustCompile(`(?m)^\{"at_s":61.234000,"app":".*` + want)
		if e := lane.Events[i]; e.AtS != 61.234 || !strings.Contains(e.Text, want) || !line.MatchString(logs.String()) {
			t.Errorf("%q: the event is %+v, and it is in the logs: %v", want, e, line.MatchString(logs.String()))
		}
	}
}

func TestSkippedSimulationIsNoPass(t *testing.T) {
	t.Setenv(bugEnv, "skip")
	if _, _, err := thisPackage(t).RunSeed(t.Context(), "TestSubject", 1); err == nil || !strings.Contains(err.Error(), "skipped") {
		t.Errorf("got %v", err)
	}
}

func TestScheduleYieldsLanesAndLogs(t *testing.T) {
	p := thisPackage(t)
	if tests, err := p.Simulations(t.Context(), "Subject|FirstError"); !slices.Equal(tests, []string{"TestSubject"}) {
		t.Fatalf("the simulations are %v: %v", tests, err)
	}
	s, err := scenario.ParseSchedule(strings.NewReader(
		"{test: TestSubject, seed: 1, nodes: 3, duration: 20s, timeline: [{at: 1s, do: partition, nodes: n001, for: 15s}]}"))
	if err != nil {
		t.Fatal(err)
	}
	var logs strings.Builder
	r, err := p.Run(t.Context(), s, &logs)
	if err != nil || !r.Held() || len(r.Lanes) != 3 || !strings.Contains(logs.String(), `"node":"n002"`) {
		t.Fatalf("%+v: %v\n%.500s", r, err, &logs)
	}
	for kind, text := range map[scenario.EventType]string{
		scenario.FaultEvent: "partition from n001", scenario.MembershipEvent: "n001 removed",
		scenario.OwnershipEvent: "of the keys", scenario.FailedCallEvent: "subject.Get: Unavailable",
	} {
		if !slices.ContainsFunc(r.Lanes[0].Events, func(e scenario.NodeEvent) bool { return e.Type == kind && strings.Contains(e.Text, text) }) {
			t.Errorf("the lane lacks %q: %+v", text, r.Lanes[0])
		}
	}
	s.Nodes++
	if _, err := p.Run(t.Context(), s, nil); err == nil || !strings.Contains(err.Error(), "no longer fits") {
		t.Errorf("a schedule for more nodes: %v", err)
	}
}

func TestBuildRefusesAPackageWithoutWorkingTests(t *testing.T) {
	for file, want := range map[string]string{"a.go": "has no test files", "a_test.go": "do not compile"} {
		dir := t.TempDir()
		sources := map[string]string{"go.mod": "module a", "a.go": "package a", "a_test.go": "package a; var"}
		for _, name := range []string{"go.mod", "a.go", file} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(sources[name]), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := Build(t.Context(), dir, time.Minute); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %s: want %q, got %v", file, want, err)
		}
	}
}
