package scenario

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestRandomSchedulesSurviveSavingAndUseOnlyTheAllowedKinds(t *testing.T) {
	for _, kind := range ChaosKinds() {
		others := slices.DeleteFunc(ChaosKinds(), func(other string) bool { return other == kind || other == Leave || other == RollingRestart })
		for seed := range uint64(10) {
			s := &Schedule{Test: "TestX/a b", Seed: seed, Nodes: 2 + int(seed), Duration: Duration(time.Minute)}
			s.Timeline = s.Scenario().RandomTimeline([]string{kind})
			saved, err := ParseSchedule(strings.NewReader(s.String()))
			if err != nil || saved.String() != s.String() {
				t.Fatalf("%v\nwas read as\n%v\n%v", s, saved, err)
			}
			if again := s.Scenario().RandomTimeline([]string{kind, kind}); FormatTimeline(again) != FormatTimeline(s.Timeline) {
				t.Errorf("%s, seed %d: the faults differ between two calls", kind, seed)
			}
			if err := saved.CheckFit(s.Nodes, []string{kind}); err != nil {
				t.Errorf("%s, seed %d: %v", kind, seed, err)
			}
			if saved.CheckFit(s.Nodes, others) == nil || saved.CheckFit(s.Nodes+1, ChaosKinds()) == nil {
				t.Errorf("%s, seed %d: the schedule fits a test with other kinds or nodes", kind, seed)
			}
		}
	}
}

func TestSeedsUseDifferentSubsetsOfTheKinds(t *testing.T) {
	var hasUniform, hasMixed bool
	for seed := range uint64(50) {
		s := Scenario{Seed: seed, Nodes: 5, Duration: Duration(time.Hour)}
		timeline := s.RandomTimeline(ChaosKinds())
		isMixed := slices.ContainsFunc(timeline, func(f Fault) bool { return f.Do != timeline[0].Do })
		hasMixed = hasMixed || isMixed
		hasUniform = hasUniform || !isMixed && len(timeline) > 20
	}
	if !hasUniform || !hasMixed {
		t.Errorf("a long timeline of one kind: %v; one of several: %v", hasUniform, hasMixed)
	}
}

func TestScheduleDirStaysInTestdata(t *testing.T) {
	if dir := ScheduleDir("TestX/../../../a*"); !strings.HasPrefix(dir, ScheduleDir("TestX")) || strings.ContainsAny(dir, ".*") {
		t.Errorf("got %s", dir)
	}
}
