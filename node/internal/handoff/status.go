package handoff

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
)

// Wait is a group of partitions that are not served yet, for one reason.
type Wait struct {
	Reason     string // one of the constants below
	Node       string // the member that is waited for; empty: none
	Partitions int
	Err        error // the latest failure with Node, or of an import; may be nil
}

const (
	WaitCalls   = "calls"   // in-flight calls have yet to finish
	WaitOwner   = "owner"   // this node holds the state, and there is no owner to send it to
	WaitSend    = "send"    // Node has yet to acknowledge the state
	WaitReceive = "receive" // Node has yet to send the state, or to give up its claim
	WaitConfirm = "confirm" // Node has yet to confirm that it holds no state
	WaitImport  = "import"  // the import has yet to succeed
)

// String returns a phrase such as "3 partitions wait for b to acknowledge them".
func (w Wait) String() string {
	if w.Reason == WaitReceive && w.Node == "" {
		w.Node = "their previous owner"
	}
	text := fmt.Sprintf("%d partitions wait for %s", w.Partitions, strings.TrimSpace(w.Node+" "+map[string]string{
		WaitCalls: "in-flight calls", WaitOwner: "an owner", WaitSend: "to acknowledge them", WaitReceive: "to send them",
		WaitConfirm: "to confirm that it does not hold them", WaitImport: "their import",
	}[w.Reason]))
	if w.Err != nil {
		text += fmt.Sprintf(" (%v)", w.Err)
	}
	return text
}

// waits groups the partitions that are not open by reason, sorted. A missing one counts for each
// member that has yet to confirm it; if there is none and importFailed is set, as WaitImport.
func (m *machine) waits(importFailed bool) (all []Wait) {
	counts := map[Wait]int{}
	missing := 0
	for i, s := range m.partitions {
		switch p := uint32(i); {
		case s.phase == closing:
			counts[Wait{Reason: WaitCalls}]++
		case s.phase == creating || s.phase == importing || s.phase == merging:
			counts[Wait{Reason: WaitImport}]++
		case m.missing(p):
			missing++
		case s.phase == sending || s.inDoubt:
			counts[Wait{Reason: WaitSend, Node: m.outgoing[p].peer.Name}]++
		case s.phase == closed && m.view.owner(p) != "":
			counts[Wait{Reason: WaitSend, Node: m.view.owner(p)}]++
		case s.phase == closed:
			counts[Wait{Reason: WaitOwner}]++
		}
	}
	unexplained := missing
	for _, member := range m.view.members {
		if blocked := min(m.blockers[member.Name], missing); blocked > 0 {
			counts[Wait{Reason: WaitReceive, Node: member.Name}] = blocked
			unexplained = 0
		} else if missing > 0 && m.confirming != nil && m.confirming.pending[member] {
			counts[Wait{Reason: WaitConfirm, Node: member.Name}] = missing
			unexplained = 0
		}
	}
	if unexplained > 0 && importFailed {
		counts[Wait{Reason: WaitImport}] += unexplained
	} else if unexplained > 0 { // no member has been asked yet
		counts[Wait{Reason: WaitReceive}] = unexplained
	}
	for w, n := range counts {
		w.Partitions = n
		all = append(all, w)
	}
	slices.SortFunc(all, func(a, b Wait) int { return cmp.Or(cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Node, b.Node)) })
	return all
}

// Waits returns what the partitions that this node holds or owns wait for. It is empty if all of
// them are open.
func (d *Driver) Waits() []Wait {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.waitsLocked()
}

func (d *Driver) waitsLocked() []Wait {
	all := d.machine.waits(d.failures[d.cfg.Self.Name] != nil)
	for i, w := range all {
		all[i].Err = d.failures[w.Node]
		if w.Reason == WaitImport {
			all[i].Err = d.failures[d.cfg.Self.Name]
		}
	}
	return all
}

// reportInterval is how often a handoff that takes long is logged.
const reportInterval = 10 * time.Second

// logWaits logs the current waits that are also in before, and returns all current ones. It also updates Driver.stuck.
func (d *Driver) logWaits(before []Wait) []Wait {
	d.mu.Lock()
	now := d.waitsLocked()
	d.stuck = unchanged(now, before)
	d.mu.Unlock()
	for _, w := range now {
		if slices.ContainsFunc(before, func(b Wait) bool { return b.Reason == w.Reason && b.Node == w.Node }) {
			d.cfg.Log.Warn().Str("reason", w.Reason).Str("member", w.Node).Int("partitions", w.Partitions).Err(w.Err).Msg("a handoff is still waiting")
		}
	}
	return now
}

// unchanged returns those waits that were the same before, apart from their errors.
func unchanged(now, before []Wait) []Wait {
	return slices.DeleteFunc(slices.Clone(now), func(w Wait) bool {
		return !slices.ContainsFunc(before, func(b Wait) bool { return b.Reason == w.Reason && b.Node == w.Node && b.Partitions == w.Partitions })
	})
}

// Warnings returns the waits that have not changed for at least reportInterval, sorted by service.
func (s *Set) Warnings() (all []adminrpc.MeshWarning) {
	for _, d := range s.all() {
		d.mu.Lock()
		if len(d.stuck) > 0 {
			d.stuck = unchanged(d.waitsLocked(), d.stuck)
		}
		for _, w := range d.stuck {
			text := fmt.Sprintf("the handoff of %s is stuck on %s: %s", d.cfg.Service, d.cfg.Self.Name, w)
			all = append(all, adminrpc.MeshWarning{Type: adminrpc.StuckHandoff, Node: d.cfg.Self.Name, Peer: w.Node, Service: d.cfg.Service, Text: text})
		}
		d.mu.Unlock()
	}
	slices.SortStableFunc(all, func(a, b adminrpc.MeshWarning) int { return strings.Compare(a.Service, b.Service) })
	return all
}
