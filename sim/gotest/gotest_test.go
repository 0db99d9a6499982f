package gotest

import (
	"context"
	"os"
	"path/filepath"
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

// TestSubject is the simulation that the other tests run in a process.
func TestSubject(t *testing.T) {
	bug := os.Getenv(bugEnv)
	get := rpc.NewMethod[struct{}, struct{}]("subject.Get")
	cfg := sim.Config{Seed: 1, Profile: membership.Local, Table: router.Params{Partitions: 64}, Setup: func(_ int, n *node.Node) {
		get.Handle(n, func(context.Context, *struct{}) (*struct{}, error) {
			if bug == "handler" {
				panic("in the handler")
			}
			return nil, nil
		})
		if bug == "leak" {
			go time.Sleep(time.Hour)
		}
	}}
	if bug == "mutex" {
		cfg.Stall = time.Second
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{Duration: 5 * time.Second}, func(ctx context.Context, n *node.Node) {
			_, _ = get.Call(ctx, n, nil, rpc.Peer("n001"), rpc.Timeout(time.Second))
		})
		t.Log("no error")
		switch bug {
		case "assertion":
			t.Error("wrong")
		case "exit":
			syscall.Exit(0)
		case "skip":
			t.SkipNow()
		case "panic":
			panic("in the test")
		case "mutex":
			var mu sync.Mutex
			for range 2 {
				mu.Lock()
			}
		}
	})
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
		"exit": "exit status 0", "mutex": Hang + ": ",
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
