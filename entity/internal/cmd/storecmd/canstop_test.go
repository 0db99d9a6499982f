package storecmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/node/admin"
)

func TestCheckQuorum(t *testing.T) {
	// storeOf has the given voters, of which those in down are unhealthy, a learner l and a spare s.
	storeOf := func(leader, voters, down string) *admin.StoreStatusReply {
		s := &admin.StoreStatusReply{ID: "1", Leader: leader, Replicas: len(voters), Tolerates: len(voters)/2 - len(down)}
		s.Nodes = []admin.StoreNode{{Node: "l", Role: "learner", Healthy: true}, {Node: "s", Role: "spare", Healthy: true}}
		for name := range strings.SplitSeq(voters, "") {
			n := admin.StoreNode{Node: name, Role: "voter", Healthy: !strings.Contains(down, name), Problem: "unreachable"}
			if name == leader {
				n.Role = "leader"
			}
			s.Nodes = append(s.Nodes, n)
		}
		return s
	}
	const yes = "<nil>"
	for _, c := range []struct {
		name     string
		store    *admin.StoreStatusReply
		stop     string
		tolerate int
		want     string
	}{
		{"a voter twice, a learner and a spare", storeOf("a", "abc", ""), "bbls", 0, yes},
		{"two of three", storeOf("a", "abc", ""), "ab", 0, "3 voters without a and b; stop fewer"},
		{"two of five", storeOf("a", "abcde", ""), "de", 0, yes},
		{"two of five and a restart", storeOf("a", "abcde", ""), "de", 1, "without d and e and any 1 voter"},
		{"the only voter", storeOf("a", "a", ""), "a", 0, "no majority"},
		{"any voter", storeOf("a", "abc", ""), "", 1, yes},
		{"any voter while one is down", storeOf("a", "abc", "c"), "", 1, "unhealthy voters: c (unreachable)"},
		{"the unhealthy voter", storeOf("a", "abc", "c"), "c", 0, yes},
		{"a voter during an election", storeOf("", "abc", ""), "a", 0, "no leader"},
		{"no healthy vote during an outage", storeOf("", "abc", "bc"), "bs", 0, yes},
		{"no store", &admin.StoreStatusReply{Replicas: 3, Tolerates: -1}, "a", 1, yes},
		{"a member is silent", &admin.StoreStatusReply{Warnings: []admin.Warning{{Type: admin.MemberSilent}}}, "a", 0, ""},
		{"an isolated node answers", &admin.StoreStatusReply{Warnings: []admin.Warning{{Type: admin.MemberIsolated, Text: "alone"}}}, "a", 0, "alone"},
		{"a node with the wrong store answers", &admin.StoreStatusReply{Warnings: []admin.Warning{{Type: admin.StoreMismatch, Text: "d is not ready"}}}, "a", 0, "d is not ready"},
		{"PostgreSQL", &admin.StoreStatusReply{ID: "1"}, "a", 1, yes},
	} {
		if got := fmt.Sprint(checkQuorum(c.store, strings.Split(c.stop, ""), c.tolerate)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q; want %q", c.name, got, c.want)
		}
	}
}
