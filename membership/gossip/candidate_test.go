package membership

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

// A process that is restarted at once gets a sign while it listens, whomever gossip probes.
func TestQuickRestartGetsSign(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 16)
		h.pass(time.Minute) // until gossip has no news to spread
		nodes[0].crash()
		again, follower := h.open(h.plain(names[0]), nodes[0].addr), nodes[1]
		// Only one member gets through, so that a sign by chance is unlikely.
		h.cut(func(a, b netip.AddrPort) bool {
			return (a == again.addr || b == again.addr) && a != follower.addr && b != follower.addr
		})
		h.pass(follower.formerInterval() + 10*time.Millisecond)
		// If a periodic push/pull comes first, the follower is a member already and needs no hint.
		_, met := again.roster.at(follower.addr)
		if hints := again.candidates.hints(); !met && !slices.Contains(hints, follower.addr) {
			t.Errorf("no sign from %v among %v", follower.addr, hints)
		}
	})
}

// A node has lost its only other member, and looks for it at its address. The cluster that has the
// address now must not take that for a new node which wants to join.
func TestLoneSurvivorStaysApart(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		ours := pairOf(h, "a", "b")
		theirs := strangersAt(t, h, ours[1], ours[:1])
		theirs[1].AddCandidate(ours[0].addr, 0) // as after a packet from there
		h.pass(10 * time.Second)
		agree(t, time.Second, ours[:1], "a")
		agree(t, time.Second, theirs, "x", "y")
		if logs := theirs[1].logs.String(); !strings.Contains(logs, ErrStranger.Error()) {
			t.Errorf("it does not say why:\n%s", logs)
		}
	})
}

// strangersAt crashes a member, and later starts a cluster of x and y, with y at its address.
func strangersAt(t *testing.T, h *harness, lost *testNode, survivors []*testNode) []*testNode {
	lost.crash()
	agree(t, time.Minute, survivors, "a")
	h.pass(Local.tuning().deadTime + time.Second) // gossip to the dead is over
	survivors[0].forgetTheDead()
	x := h.start("x")
	y := h.open(h.config("y", x.seed()), lost.addr)
	y.mustJoin()
	return []*testNode{x, y}
}
