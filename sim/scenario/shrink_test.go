package scenario_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/sim/scenario"
)

// large has many faults, of which the tests need one.
const large = `
name: large
nodes: 8
duration: 2m
link: {latency: 2ms}
workload: {rate: 200, clients: 2, writes: 0.5}
timeline:
  - {at: 10s, do: crash, nodes: last, for: 5s}
  - {at: 20s, do: pause, nodes: 1, for: 5s}
  - {at: 30s, do: partition, nodes: 1/3, for: 10s}
  - {at: 50s, do: power-off, nodes: 0}
  - {at: 60s, do: stop, nodes: 2}
`

func parse(t *testing.T, text string) *scenario.Scenario {
	t.Helper()
	s, err := scenario.Parse(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// text returns the scenario as YAML.
func text(t *testing.T, s *scenario.Scenario) string {
	t.Helper()
	var b strings.Builder
	if err := s.Write(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// broken is the result of a run that broke an invariant, or none.
func broken(invariant string) *scenario.Result {
	r := &scenario.Result{}
	if invariant != "" {
		r.Broken = []scenario.Violation{{Invariant: invariant}}
	}
	return r
}

// Shrink leaves what the bug needs: here a power failure, three nodes and some load.
func TestShrink(t *testing.T) {
	t.Parallel()
	s := parse(t, large)
	before := text(t, s)
	small := scenario.Shrink(t.Context(), s, "agreement", func(_ context.Context, s *scenario.Scenario) (*scenario.Result, error) {
		bug := slices.ContainsFunc(s.Timeline, func(f scenario.Fault) bool { return f.Do == "power-off" })
		switch {
		case !bug || s.Nodes < 3 || s.Workload.Rate == 0:
			return broken(""), nil
		case s.Nodes == 5 && s.Duration.D() > time.Minute:
			return broken("ownership"), nil // another bug is not the one that is looked for
		}
		return broken("agreement"), nil
	})

	if len(small.Timeline) != 1 || small.Timeline[0].Do != "power-off" || small.Timeline[0].At.D() != time.Second {
		t.Errorf("the faults are %+v", small.Timeline)
	}
	if small.Nodes != 3 || small.Duration.D() != 3*time.Second || small.Link != (scenario.Link{}) {
		t.Errorf("%d nodes, %v, links %+v", small.Nodes, small.Duration, small.Link)
	}
	if w := small.Workload; w.Clients != 0 || w.Rate < 10 || w.Rate >= 20 {
		t.Errorf("the load is %+v", w)
	}
	if after := text(t, s); after != before {
		t.Errorf("Shrink has changed its argument to\n%s", after)
	}
}

// A smaller scenario that breaks the invariant only at times, or cannot be run, is no better.
func TestShrinkNeedsReliableBugs(t *testing.T) {
	t.Parallel()
	s := parse(t, large)
	before, runs := text(t, s), 0
	for name, run := range map[string]scenario.Runner{
		"at times": func(context.Context, *scenario.Scenario) (*scenario.Result, error) {
			if runs++; runs%3 == 0 {
				return broken(""), nil
			}
			return broken("agreement"), nil
		},
		"fails": func(context.Context, *scenario.Scenario) (*scenario.Result, error) {
			return nil, errors.New("no memory")
		},
	} {
		if got := text(t, scenario.Shrink(t.Context(), s, "agreement", run)); got != before {
			t.Errorf("%s: it became\n%s", name, got)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	scenario.Shrink(ctx, s, "agreement", func(context.Context, *scenario.Scenario) (*scenario.Result, error) {
		t.Error("a run after the end of the context")
		return broken(""), nil
	})
}

// Validate names the invalid setting.
func TestValidate(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*scenario.Scenario){
		"no name":                    func(s *scenario.Scenario) { s.Name = "" },
		"nodes: 0":                   func(s *scenario.Scenario) { s.Nodes = 0 },
		"duration: 0s":               func(s *scenario.Scenario) { s.Duration = 0 },
		"workload.rate: -1":          func(s *scenario.Scenario) { s.Workload.Rate = -1 },
		"workload.clients: 1001":     func(s *scenario.Scenario) { s.Workload.Clients = 1001 },
		"workload.writes: 2":         func(s *scenario.Scenario) { s.Workload.Writes = 2 },
		"workload.keys.skew: -1":     func(s *scenario.Scenario) { s.Workload.Keys.Skew = -1 },
		"workload.keys.count: -1":    func(s *scenario.Scenario) { s.Workload.Keys.Count = -1 },
		"workload.keys.distribution": func(s *scenario.Scenario) { s.Workload.Keys.Distribution = "normal" },
		"join: \"last\"":             func(s *scenario.Scenario) { s.Join = "last" },
		"expect.availability: 99":    func(s *scenario.Scenario) { s.Expect.Availability = 99 },
	} {
		s := parse(t, large)
		if err := s.Validate(); err != nil {
			t.Fatal(err)
		}
		change(s)
		if err := s.Validate(); !errors.Is(err, scenario.ErrScenario) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want an ErrScenario with %q", err, want)
		}
	}
}
