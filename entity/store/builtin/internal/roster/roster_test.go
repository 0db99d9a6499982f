package roster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// parse builds a situation from a list such as "a,leaving b,down,@x c,learner d,spare". A node's
// replica id is its letter, and the first is the leader.
func parse(target int, nodes string) *Situation {
	s := &Situation{Leader: uint64(nodes[0]), Target: target, ReplaceAfter: time.Minute}
	for node := range strings.FieldsSeq(nodes) {
		r := Replica{Member: Member{ID: uint64(node[0]), Node: node[:1], Voter: true}, Presence: Present, CaughtUp: true}
		for _, trait := range strings.Split(node, ",")[1:] {
			switch trait {
			case "learner", "spare":
				r.Voter = false
			case "leaving":
				r.Presence = Leaving
			case "cordoned":
				r.Cordoned = true
			case "behind":
				r.CaughtUp = false
			case "down":
				r.Presence, r.CaughtUp, r.Silent = Absent, false, 15*time.Second
			case "lost":
				r.Presence, r.CaughtUp, r.Silent = Absent, false, time.Minute
			case "wiped":
				r.Presence, r.CaughtUp = Disowned, false
			default:
				r.Zone = trait
			}
		}
		if strings.Contains(node, "spare") {
			s.Spares = append(s.Spares, r.Member)
		} else {
			s.Replicas = append(s.Replicas, r)
		}
	}
	return s
}

// converge applies the plans, with learners that catch up at once, and returns the transcript.
func converge(t *testing.T, s *Situation) string {
	var steps []string
	for change := s.Plan(); !change.IsZero(); change = s.Plan() {
		var step string
		if change.TransferTo != 0 {
			s.Leader, step = change.TransferTo, fmt.Sprintf("lead %c", rune(change.TransferTo))
		}
		if m := change.Add; m != nil {
			s.Replicas, step = append(s.Replicas, Replica{Member: *m, Presence: Present, CaughtUp: true}), "learn "+m.Node
			s.Spares = slices.DeleteFunc(slices.Clone(s.Spares), func(spare Member) bool { return spare.ID == m.ID })
		}
		for i, r := range s.Replicas {
			if slices.Contains(change.Promote, r.ID) {
				s.Replicas[i].Voter, step = true, step+"+"+r.Node
			} else if slices.Contains(change.Remove, r.ID) {
				step += "-" + r.Node
			}
		}
		s.Replicas = slices.DeleteFunc(s.Replicas, func(r Replica) bool { return slices.Contains(change.Remove, r.ID) })
		if steps = append(steps, step); len(steps) > 20 {
			t.Fatalf("the plans do not converge: %v", steps)
		}
	}
	return strings.Join(steps, "; ")
}

func TestPlan(t *testing.T) {
	for _, c := range []struct {
		name        string
		target      int
		nodes, want string
	}{
		{"settled", 3, "a b c d,spare", ""},
		{"growth", 3, "a b,spare c,spare d,spare", "learn b; +b; learn c; +c"},
		{"restart", 3, "a b c,down d,spare", ""},
		{"lost voter", 3, "a b c,lost d,spare", "learn d; -c+d"},
		{"lost voter without a spare", 3, "a b c,lost", ""},
		{"wiped voter", 3, "a b c,wiped d,spare", "learn d; -c+d"},
		{"wiped before lost", 5, "a b c d,lost e,wiped f,spare", "learn f; -e+f"},
		{"learner that is behind", 3, "a b c,lost d,learner,behind e,spare", ""},
		{"silent learner", 3, "a b c,lost d,learner,down e,spare", "-d; learn e; -c+e"},
		{"voter returns first", 3, "a b c d,learner", "-d"},
		{"fewer replicas", 3, "e a,down b c d", "-a-d"},
		{"fewer replicas need a healthy majority", 3, "a,@x b,@x c,@x d,down,@y e,down,@z", ""},
		{"zones at growth", 3, "a,@x b,spare,@x c,spare,@y d,spare,@y e,spare,@z", "learn c; +c; learn e; +e"},
		{"new zone", 3, "b,@x a,@x c,@y d,spare,@z", "learn d; -a+d"},
		{"leaving leader", 3, "a,leaving b,behind c", "lead c"},
		{"leave that endangers the quorum", 3, "a b,leaving c d,spare", "learn d; -b+d"},
		{"leave that does not", 5, "a b,leaving c d e f,spare", ""},
		{"copy goes on after the exit", 3, "a b,down c d,learner,behind", ""},
		{"leader completes the copy that the quorum needs", 3, "a,leaving b c,down d,learner,behind", ""},
		{"and then hands off to it", 3, "a,leaving b c,down d,learner", "-c+d; lead d"},
		{"only voter leaves", 1, "a,leaving b,spare", "learn b; +b; lead b; -a"},
		{"cordoned leader", 3, "a,cordoned b c d,spare", "lead c; learn d; -a+d"},
		{"cordoned without a spare", 3, "a b,cordoned c", ""},
		{"all are cordoned", 3, "a,cordoned b,cordoned c,cordoned", ""},
		{"leave without a quorum", 3, "a b,leaving c,down d,spare", "learn d; -c+d"},
		{"two leave at once", 3, "a,leaving b,leaving c d,spare e,spare", "lead c; learn d; -b+d; learn e; -a+e"},
		{"all leave", 3, "a,leaving b,leaving c,leaving", ""},
		{"leave while a voter restarts", 3, "a b,leaving c,behind", ""},
	} {
		if got := converge(t, parse(c.target, c.nodes)); got != c.want {
			t.Errorf("%s: %q; want %q", c.name, got, c.want)
		}
	}
}

func TestMayLeave(t *testing.T) {
	for nodes, want := range map[string]bool{
		"b a,leaving c":                       true,
		"b a,leaving c d,spare":               false,
		"b a,leaving c d,learner":             false,
		"a,leaving b c":                       false, // it still leads
		"b a,leaving c,down":                  true,  // nothing helps
		"b a,leaving c,down d,spare":          false,
		"b a,leaving c,down d,learner,behind": false,
		"b a,leaving c,behind":                false, // c is back, and will catch up
		"a,leaving b,leaving c,leaving":       true,
		"b a,learner,leaving c,down d":        true,
	} {
		if got := parse(3, nodes).MayLeave('a'); got != want {
			t.Errorf("%s: %v", nodes, got)
		}
	}
}

func TestSlackNeedsBothHalvesOfJointConfiguration(t *testing.T) {
	joint := Config{Members: []Member{
		{Node: "a", Voter: true, Outgoing: true}, {Node: "b", Voter: true, Outgoing: true}, {Node: "c", Outgoing: true}, {Node: "d", Voter: true}, {Node: "e"},
	}}
	for up, want := range map[string]int{"abcd": 1, "abde": 0, "ade": -1, "ace": -1, "acd": 0} {
		if got := joint.Slack(func(m Member) bool { return strings.Contains(up, m.Node) }); got != want {
			t.Errorf("with %s up: %d; want %d", up, got, want)
		}
	}
}
