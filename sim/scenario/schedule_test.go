package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

var dependencies = []string{"postgres", "kafka"}

func allow(kinds []string) Allowed {
	return Allowed{Kinds: kinds, Dependencies: dependencies, LateWrites: true}
}

func TestRandomSchedulesSurviveSavingAndUseOnlyTheAllowedKinds(t *testing.T) {
	for _, kind := range ChaosKinds() {
		others := slices.DeleteFunc(ChaosKinds(), func(other string) bool { return other == kind || other == Leave || other == RollingRestart })
		for seed := range uint64(10) {
			s := &Schedule{Test: "TestX/a b", Seed: seed, Nodes: 2 + int(seed), Duration: Duration(time.Minute)}
			s.Timeline = s.Scenario().RandomTimeline(allow([]string{kind}))
			saved, err := ParseSchedule(strings.NewReader(s.String()))
			if err != nil || saved.String() != s.String() {
				t.Fatalf("%v\nwas read as\n%v\n%v", s, saved, err)
			}
			if again := s.Scenario().RandomTimeline(allow([]string{kind, kind})); FormatTimeline(again) != FormatTimeline(s.Timeline) {
				t.Errorf("%s, seed %d: the faults differ between two calls", kind, seed)
			}
			if err := saved.CheckFit(s.Nodes, allow([]string{kind})); err != nil {
				t.Errorf("%s, seed %d: %v", kind, seed, err)
			}
			if saved.CheckFit(s.Nodes, allow(others)) == nil || saved.CheckFit(s.Nodes+1, allow(ChaosKinds())) == nil {
				t.Errorf("%s, seed %d: the schedule fits a test with other kinds or nodes", kind, seed)
			}
		}
	}
}

func TestSeedsUseDifferentSubsetsOfTheKinds(t *testing.T) {
	var hasUniform, hasMixed bool
	for seed := range uint64(50) {
		s := Scenario{Seed: seed, Nodes: 5, Duration: Duration(time.Hour)}
		timeline := s.RandomTimeline(allow(ChaosKinds()))
		isMixed := slices.ContainsFunc(timeline, func(f Fault) bool { return f.Do != timeline[0].Do })
		hasMixed = hasMixed || isMixed
		hasUniform = hasUniform || !isMixed && len(timeline) > 20
	}
	if !hasUniform || !hasMixed {
		t.Errorf("a long timeline of one kind: %v; one of several: %v", hasUniform, hasMixed)
	}
}

// randomEvents returns the events of many seeds, for three nodes.
func randomEvents(t *testing.T, duration time.Duration, seeds uint64) (events []Event) {
	t.Helper()
	for seed := range seeds {
		s := (&Schedule{Test: "TestX", Seed: seed, Nodes: 3, Duration: Duration(duration)}).Scenario()
		s.Timeline = s.RandomTimeline(allow(ChaosKinds()))
		plan, err := s.Plan()
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		events = append(events, plan.Events...)
	}
	return events
}

func TestRandomFaultsReachAnyNodeAndAnySubset(t *testing.T) {
	seen := map[string]bool{}
	for _, ev := range randomEvents(t, time.Minute, 3000) {
		seen[fmt.Sprint(ev.Do, ev.Nodes, ev.To)] = true
		seen[ev.Fault.Dependency+" "+ev.Fault.Mode] = true
	}
	var want []string
	for i := range 4 { // Node 3 has joined.
		for _, do := range []string{"crash", "power-off", "pause", "stop", "link"} {
			want = append(want, fmt.Sprint(do, []int{i}, []int{}))
		}
		want = append(want, fmt.Sprint("cut", []int{i}, []int{(i + 1) % 4}), fmt.Sprint("cut", []int{i}, []int{(i + 2) % 4}))
	}
	for subset := 1; subset < 1<<4-1; subset++ {
		nodes := slices.DeleteFunc([]int{0, 1, 2, 3}, func(i int) bool { return subset>>i&1 == 0 })
		want = append(want, fmt.Sprint("partition", nodes, []int{}), fmt.Sprint("outage", nodes, []int{}))
	}
	for _, mode := range OutageModes() {
		want = append(want, "postgres "+mode, "kafka "+mode)
	}
	if missing := slices.DeleteFunc(want, func(fault string) bool { return seen[fault] }); len(missing) > 0 {
		t.Errorf("no seed has %q", missing)
	}
}

func TestRandomFaultsLastFromMomentsToHalfOfTheDuration(t *testing.T) {
	for _, duration := range []time.Duration{MinChaos, time.Minute, time.Hour} {
		lengths := map[string][]time.Duration{}
		for _, ev := range randomEvents(t, duration, 600) {
			lengths[ev.Do] = append(lengths[ev.Do], ev.Until-ev.At)
		}
		for _, do := range []string{"crash", "power-off", "pause", "stop", "link", "partition", "cut", "outage"} {
			shortest, longest := slices.Min(lengths[do]), slices.Max(lengths[do])
			if shortest <= 0 || shortest > time.Second || longest < duration*2/5 || longest > max(duration/2, time.Minute) {
				t.Errorf("in %v, a %s lasts from %v to %v", duration, do, shortest, longest)
			}
		}
	}
}

func TestLateWritesMustBeAllowed(t *testing.T) {
	with := allow([]string{Outage})
	without := Allowed{Kinds: with.Kinds, Dependencies: dependencies}
	isLate := func(f Fault) bool { return f.Mode == RunLate }
	for seed := range uint64(20) {
		s := &Schedule{Test: "TestX", Seed: seed, Nodes: 3, Duration: Duration(time.Minute)}
		if slices.ContainsFunc(s.Scenario().RandomTimeline(without), isLate) {
			t.Errorf("seed %d has a late write", seed)
		}
		s.Timeline = s.Scenario().RandomTimeline(with)
		if err := s.CheckFit(3, without); (err != nil) != slices.ContainsFunc(s.Timeline, isLate) {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}

func TestWhichNodesCountAsDown(t *testing.T) {
	const crash = "{at: 1s, for: 5s, do: crash, nodes: 0}, "
	for timeline, want := range map[string]int{
		crash + "{at: 2s, for: 1s, do: pause, nodes: 0}":                   1,
		crash + "{at: 2s, for: 1s, do: pause, nodes: 1}":                   2,
		crash + "{at: 7s, for: 1s, do: power-off, nodes: 1}":               2,
		crash + "{at: 8s, for: 1s, do: power-off, nodes: 1}":               1,
		crash + "{at: 2s, for: 1s, do: cut, nodes: 1, to: 2}":              2,
		crash + "{at: 2s, for: 1s, do: sidecar, nodes: 1}":                 2,
		crash + "{at: 2s, for: 1s, do: partition, nodes: 0-2}":             3,
		crash + "{at: 2s, for: 1s, do: link, nodes: 1, link: {loss: 0.5}}": 1,
		"{at: 1s, for: 1s, each: 3s, do: stop, nodes: all}":                1,
		"{at: 1s, do: crash, nodes: 0}, {at: 50s, do: crash, nodes: 1}":    2,
	} {
		s, err := ParseSchedule(strings.NewReader("{test: TestX, nodes: 5, duration: 1m, timeline: [" + timeline + "]}"))
		if err != nil {
			t.Fatal(err)
		}
		if got := s.Scenario().mostDown(); got != want {
			t.Errorf("%s: %d nodes, want %d", timeline, got, want)
		}
		if err := s.CheckFit(5, Allowed{Kinds: ChaosKinds(), MaxDown: 1}); (err != nil) != (want > 1) {
			t.Errorf("%s: %v", timeline, err)
		}
	}
}

func TestMaxDownIsReachedAndLeavesEachKind(t *testing.T) {
	for _, limit := range []int{1, 2} {
		allowed := allow(ChaosKinds())
		allowed.MaxDown = limit
		most := 0
		missing := ChaosKinds()
		for seed := range uint64(200) {
			s := (&Schedule{Test: "TestX", Seed: seed, Nodes: 7, Duration: Duration(time.Minute)}).Scenario()
			s.Timeline = s.RandomTimeline(allowed)
			if err := s.Validate(); err != nil || len(s.Timeline) == 0 {
				t.Fatalf("seed %d has %d faults: %v", seed, len(s.Timeline), err)
			}
			most = max(most, s.mostDown())
			for _, f := range s.Timeline {
				missing = slices.DeleteFunc(missing, func(kind string) bool { return slices.Contains(chaosKindsOf(f), kind) })
			}
		}
		if most != limit || len(missing) > 0 {
			t.Errorf("with a limit of %d, up to %d nodes are down, and no seed has %v", limit, most, missing)
		}
	}
}

func TestOutageNeedsAModeAndADependencyOfTheTest(t *testing.T) {
	parse := func(fault string) (*Schedule, error) {
		return ParseSchedule(strings.NewReader("{test: TestX, nodes: 3, duration: 5s, timeline: [{at: 1s, nodes: 0, for: 1s, " + fault + "}]}"))
	}
	for fault, want := range map[string]string{
		"do: outage, mode: fail-after": "dependency:", "do: outage, dependency: redis": "mode:", "do: crash, mode: fail-after": "only an outage",
	} {
		if _, err := parse(fault); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", fault, err)
		}
	}
	s, err := parse("do: outage, dependency: redis, mode: fail-after")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.CheckFit(3, allow(ChaosKinds())); err == nil || !strings.Contains(err.Error(), "redis") {
		t.Errorf("an unknown dependency: %v", err)
	}
	if err := (&Scenario{Name: "x", Nodes: 3, Duration: s.Duration, Timeline: s.Timeline}).Validate(); err == nil {
		t.Error("a scenario has no dependencies, but accepts an outage")
	}
}

func TestShrinkEndsIfTheFailureNeedsNoFault(t *testing.T) {
	s := (&Schedule{Test: "TestX", Seed: 1, Nodes: 3, Duration: Duration(time.Minute)}).Scenario()
	s.Timeline = s.RandomTimeline(allow(ChaosKinds()))
	runs := 0
	small := Shrink(t.Context(), s, "bug", func(context.Context, *Scenario) (*Result, error) {
		if runs++; runs > 50 {
			t.Fatal("it does not end")
		}
		return &Result{Broken: []Violation{{Invariant: "bug"}}}, nil
	})
	if len(small.Timeline) > 0 {
		t.Errorf("%+v remain", small.Timeline)
	}
}

func TestShrinkDropsJoinsThatALaterFaultOnlyNames(t *testing.T) {
	s, err := ParseSchedule(strings.NewReader(`{test: TestX, nodes: 3, duration: 1m, timeline: [{at: 1s, do: add, count: 1},
		{at: 2s, do: add, count: 1}, {at: 3s, do: cut, nodes: 0, to: 4, for: 1s}, {at: 9s, do: partition, nodes: [0, 1, 2, 4], for: 9s}]}`))
	if err != nil {
		t.Fatal(err)
	}
	small := Shrink(t.Context(), s.Scenario(), "bug", func(_ context.Context, s *Scenario) (*Result, error) {
		if slices.ContainsFunc(s.Timeline, func(f Fault) bool { return f.Do == Partition && len(f.Nodes) < s.nodesBefore(f.At) }) {
			return &Result{Broken: []Violation{{Invariant: "bug"}}}, nil
		}
		return &Result{}, nil
	})
	if got := FormatTimeline(small.Timeline); got != "  - {at: 1s, do: partition, nodes: [0, 1], for: 9s}\n" {
		t.Errorf("got\n%s", got)
	}
}

// The pause must hit the holder of a lock, which is node 2 after the crash, and otherwise node 1.
func TestShrinkMovesAFaultToTheNodeThatMatters(t *testing.T) {
	s, err := ParseSchedule(strings.NewReader(
		"{test: TestX, nodes: 3, duration: 1m, timeline: [{at: 1s, do: crash, nodes: 1, for: 1s}, {at: 9s, do: pause, nodes: 2, for: 9s}]}"))
	if err != nil {
		t.Fatal(err)
	}
	small := Shrink(t.Context(), s.Scenario(), "bug", func(_ context.Context, s *Scenario) (*Result, error) {
		holder := fmt.Sprint(len(s.Timeline))
		if slices.ContainsFunc(s.Timeline, func(f Fault) bool { return f.Do == Pause && f.Nodes[0] == holder }) {
			return &Result{Broken: []Violation{{Invariant: "bug"}}}, nil
		}
		return &Result{}, nil
	})
	if got := FormatTimeline(small.Timeline); got != "  - {at: 1s, do: pause, nodes: 1, for: 9s}\n" {
		t.Errorf("got\n%s", got)
	}
}

func TestScheduleDirStaysInTestdata(t *testing.T) {
	if dir := ScheduleDir("TestX/../../../a*"); !strings.HasPrefix(dir, ScheduleDir("TestX")) || strings.ContainsAny(dir, ".*") {
		t.Errorf("got %s", dir)
	}
}
