package handoff

import (
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const allChanges = modelNodes * maxChanges

func raceEnabled() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// TestModel runs the real machine through all runs of three nodes with one partition:
//
//	go test -tags long -run TestModel -v ./node/internal/handoff
//
// Each node gets up to two new views, at any time and with any member as the owner. Without the tag
// long, the nodes get three in all. Any number of messages is in flight, and each may be lost,
// duplicated and reordered. Imports and attempts at a transfer may fail, and timers fire early.
// One node joins late, or crashes, or is falsely declared dead. In the last case it may resume from
// a pause at any time, and it never takes the others for dead. In the relayed scenarios, the link
// between a and b stays cut, also in property 4, and their messages pass through c.
//
// The properties are:
//
//  1. A copy is deleted only after an ack, and the initial state exists unless its holder crashes.
//  2. No partition opens empty while another node holds it. Two cases are exempt, because the node
//     cannot know: it takes the victim for dead and the victim has had the copy since it was
//     declared dead, or it is that victim and the copy was created during the run.
//  3. There is never a merge unless a node was declared dead.
//  4. From every state, once all live nodes have the same view and the faults stop, every order of
//     deliveries ends with one copy, open at the owner. In this part a timer fires only when no
//     message is in flight.
//
// States are remembered by 64-bit hashes. The chance that a collision hides one is below 1e-7.
func TestModel(t *testing.T) {
	changes := testkit.Size(3, allChanges)
	if raceEnabled() { // the search has one goroutine
		changes = 1
	}
	for _, held := range []bool{true, false} {
		// Without a relay, b and c are alike, so c stands for both. Runs without a fault precede a crash.
		for _, s := range []scenario{
			{held, falseDeath, 0, direct},
			{held, falseDeath, 2, direct},
			{held, crash, 0, direct},
			{held, crash, 2, direct},
			{held, lateJoin, 2, direct},
			{held, falseDeath, relayNode, relayed},
			{held, crash, relayNode, relayed},
			{held, crash, 0, relayed},
			{held, lateJoin, 1, relayed},
		} {
			t.Run(s.String(), func(t *testing.T) {
				c, trace := check(s, changes, nil)
				if c.problem != "" {
					t.Fatalf("%s, after:\n%s", c.problem, strings.Join(trace, "\n"))
				}
				t.Logf("%d states, and %d after the faults stop", len(c.visited), len(c.settles))
			})
		}
	}
}

// misread is the bug of taking one outcome for another.
func misread(actual, as outcome) bug {
	return func(_ *machine, in *input) {
		if in.kind == kindOutcome && in.outcome == actual {
			in.outcome = as
		}
	}
}

func TestModelFindsPlantedBugs(t *testing.T) {
	join := scenario{true, lateJoin, 2, direct}
	for _, planted := range []struct {
		name string
		scenario
		want string
		bug  bug
	}{
		{"unknown outcome taken as accepted", join, deletedEarly, misread(unknown, accepted)},
		{"unknown outcome taken as refused", join, duplicated, misread(unknown, refused)},
		{"refusal taken as unknown", join, neverSettles, misread(refused, unknown)},
		{"cut link without a relay", scenario{true, lateJoin, 1, noPath}, neverSettles, nil},
		{"a relay's failure taken as unsent", scenario{true, lateJoin, 1, relayed}, duplicated, misread(unknown, unsent)},
		{"one round only", join, openedEmpty, func(m *machine, in *input) {
			if c := m.confirming; c != nil && in.kind == kindAnswer && in.id == roundID && len(c.pending) == 1 && c.pending[modelProcesses[in.from]] {
				c.second = true
			}
		}},
		{"since ignored", join, openedEmpty, func(_ *machine, in *input) {
			if in.kind == kindQuery {
				in.clock = 0
			}
		}},
		{"digest ignored", join, openedEmpty, func(m *machine, in *input) {
			if in.kind == kindAnswer {
				in.view.members = uint8(m.view.digest)
			}
		}},
		{"round ignored", join, replayed, func(_ *machine, in *input) {
			if in.kind == kindAnswer {
				in.id = roundID
			}
		}},
		{"decisions forgotten at a view change", join, replayed, func(m *machine, in *input) {
			if in.kind == kindView {
				clear(m.decisions)
			}
		}},
		{"no confirmation after a crash", scenario{true, crash, 0, direct}, settlesWrong, func(m *machine, in *input) {
			if in.kind == kindView && in.view.members != everybody {
				m.partitions[0].verified = true
			}
		}},
	} {
		t.Run(planted.name, func(t *testing.T) {
			c, trace := check(planted.scenario, allChanges, planted.bug)
			if c.problem != planted.want {
				t.Errorf("found %q, want %q", c.problem, planted.want)
			}
			t.Logf("%s, after:\n%s", c.problem, strings.Join(trace, "\n"))
		})
	}
}
