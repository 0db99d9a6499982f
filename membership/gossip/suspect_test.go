package gossip

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport/wire"
)

// removal returns the time from a member's crash to its removal from all snapshots, if the given
// number of nodes call Suspect for it immediately.
func removal(t *testing.T, p Profile, reported int) (d time.Duration) {
	t.Helper()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, p, 5)
		dead := nodes[4]
		boot := dead.cfg.Meta.Boot
		dead.crash()
		for _, n := range nodes[:reported] {
			n.Suspect(names[4], boot)
		}
		d = waitMembers(h.t, 2*time.Minute, nodes[:4], names[:4]...)
	})
	return d
}

// A crash that members report with Suspect is detected sooner than by probes alone.
func TestSuspectShortensDetection(t *testing.T) {
	t.Parallel()
	for _, p := range []Profile{Local, LAN} {
		alone := removal(t, p, 0)
		for _, by := range []int{2, 4} {
			reported := removal(t, p, by)
			t.Logf("%v: removed after %v, and %v when %d nodes say so at once", p, alone, reported, by)
			if reported > alone {
				t.Errorf("%v: %v with Suspect by %d, %v without", p, reported, by, alone)
			}
			// This is the suspicion's shortest timeout. Two others confirm the suspicion, and with
			// five nodes that is all that it waits for.
			tune := timingOf(p)
			if most := time.Duration(tune.SuspicionMult+2) * tune.ProbeInterval; reported > most {
				t.Errorf("%v: %v by %d, want at most %v", p, reported, by, most)
			}
		}
	}
}

// A live process refutes a suspicion, whether gossip is encrypted or not.
func TestSuspectIsRefuted(t *testing.T) {
	t.Parallel()
	for name, key := range map[string][]byte{"plain": nil, "encrypted": []byte("0123456789abcdef")} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				var nodes []*testNode
				var names, seeds []string
				for _, name := range []string{"a", "b", strings.Repeat("c", wire.MaxName)} {
					cfg := h.config(name, seeds...)
					cfg.GossipKey = key
					nodes, names = append(nodes, h.startConfig(cfg)), append(names, name)
					seeds = []string{nodes[0].seed()}
				}
				waitMembers(t, 10*time.Second, nodes, names...)
				incarnation := func() uint32 {
					members, err := nodes[1].Members(t.Context())
					if err != nil {
						t.Fatal(err)
					}
					for _, m := range members {
						if m.Name == names[2] {
							return m.Incarnation
						}
					}
					return 0
				}
				before := incarnation()
				nodes[0].Suspect(names[2], nodes[2].cfg.Meta.Boot)
				testkit.Eventually(t, 10*time.Second, "the suspect refutes", func() bool { return incarnation() > before })
				waitMembers(t, 10*time.Second, nodes, names...)
			})
		})
	}
}

// Only the member that has started a suspicion resends it, and its link to the suspect is cut.
func TestRefutationGetsAroundACutLink(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 5)
		accuser, suspect := nodes[0], nodes[4]
		outageEnds := time.Now().Add(900 * time.Millisecond) // The first refutation's gossip is over by then.
		h.oneWay(func(from, to netip.AddrPort) bool {
			isCut := from == accuser.cfg.Advertise && to == suspect.cfg.Advertise || from == suspect.cfg.Advertise && to == accuser.cfg.Advertise
			return isCut || from == suspect.cfg.Advertise && time.Now().Before(outageEnds)
		})
		accuser.Suspect(names[4], suspect.cfg.Meta.Boot)
		time.Sleep(2 * time.Second)
		for _, n := range nodes[:4] {
			states, err := n.list.LocalState(t.Context())
			if err != nil || slices.ContainsFunc(states, func(s swim.Node) bool { return s.Name == names[4] && s.Health != member.HealthAlive }) {
				t.Errorf("%s still suspects it: %v", n.cfg.Name, err)
			}
		}
	})
}

func TestOnlyACurrentSuspicionThatIsPassedOnGetsRefuted(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		asker, asked, suspect := nodes[0], nodes[1], nodes[2]
		incarnationOf := func(n *testNode) uint32 {
			own, _, _ := n.list.Lookup(n.cfg.Name, n.cfg.Meta.Boot)
			return own.Incarnation
		}
		refutes := func(n *testNode, request string) bool {
			before := incarnationOf(n)
			asker.list.SendMessage(append([]byte{askToPassOn}, request...), asked.cfg.Advertise)
			h.sleep(time.Second)
			return incarnationOf(n) != before
		}
		of := func(n *testNode) string {
			return string(binary.BigEndian.AppendUint32(nil, incarnationOf(n))) + n.cfg.Name
		}
		for _, request := range []string{"", "\x00", "\x00\x00\x00\x01" + names[2], of(suspect) + "x"} {
			if refutes(suspect, request) {
				t.Errorf("%q has made the suspect refute", request)
			}
		}
		if refutes(asked, of(asked)) || !refutes(suspect, of(suspect)) {
			t.Error("want only the suspect to refute")
		}
	})
}

// Suspect ignores another boot id, an unknown name and the node itself.
func TestSuspectIgnoresInvalidReports(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, Local, 3)
		a := nodes[0]
		a.Suspect(names[1], nodes[1].cfg.Meta.Boot+1)
		a.Suspect("nobody", 1)
		a.Suspect(names[0], a.cfg.Meta.Boot)
		for range 10 * suspicionBacklog { // no process is reported twice in a probe interval
			a.Suspect(names[1], nodes[1].cfg.Meta.Boot)
		}
		h.sleep(time.Second)
		if got := strings.Count(a.logs.String(), "suspecting an unresponsive"); got != 1 {
			t.Errorf("gossip was told %d times:\n%s", got, a.logs)
		}
	})
}

// A refutation repeats the old metadata with a new incarnation. It must not cancel an update that
// is made in the same moment.
func TestUpdateSurvivesConcurrentRefutation(t *testing.T) {
	h := newHarness(t)
	a := h.start("a")
	states, err := a.list.LocalState(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for i := range testkit.Size(3000, 50000) {
		// memberlist refutes on a goroutine of its own. The step keeps each accusation ahead of
		// the node's incarnation, so that it is not ignored.
		a.list.InjectSuspect(swim.Node{Name: "a", Incarnation: states[0].Incarnation + uint32(i)*1000})
		weight := float64(i%2 + 2)
		if err := a.UpdateMeta(func(m *member.Meta) { m.Weight = weight }); err != nil {
			t.Fatal(err)
		}
		if m, _ := a.roster.Get("a"); m.Weight != weight {
			t.Fatalf("update %d is lost: gossip has weight %v, want %v", i, m.Weight, weight)
		}
	}
}

// When most members fail at once, the survivors sweep all members instead of waiting for SWIM's
// probes.
func TestMassLoss(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, testkit.Size(20, 40))
		live, gone := nodes[:4], nodes[4:]
		for _, n := range gone {
			n.crash()
		}
		start := time.Now()
		waitMembers(t, 100*time.Second, live, names[:4]...)
		t.Logf("%d members were lost: the other 4 agree after %v", len(gone), time.Since(start))
	})
}

// A sweep suspects exactly the members that answer neither by UDP nor by TCP.
func TestSweep(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 5)
		nodes[4].crash()
		others := nodes[0].roster.Members()
		nodes[0].sweep(slices.DeleteFunc(others, func(m member.Info) bool { return m.Name == names[0] }))
		testkit.Eventually(t, time.Second, "the member that is gone is suspect, and only that one", func() bool {
			states, err := nodes[0].list.LocalState(t.Context())
			return err == nil && !slices.ContainsFunc(states, func(s swim.Node) bool {
				return (s.Health == member.HealthSuspect) != (s.Name == names[4])
			})
		})
	})
}

// A member ignores a suspicion that names its previous incarnation, so a node that has missed an update could drop it.
func TestUpdateDuringAShortOutageArrivesAfterIt(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		updated := nodes[2]
		const outage = 900 * time.Millisecond // The update's gossip is over by then.
		outageEnds := time.Now().Add(outage)
		h.oneWay(func(from, _ netip.AddrPort) bool {
			return from == updated.cfg.Advertise && time.Now().Before(outageEnds)
		})
		if err := updated.UpdateMeta(func(m *member.Meta) { m.Weight = 2 }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(outage + 300*time.Millisecond)
		for _, n := range nodes[:2] {
			if got, want := n.incarnation(names[2]), updated.incarnation(names[2]); got != want {
				t.Errorf("%s knows the incarnation %d; want %d", n.cfg.Name, got, want)
			}
		}
	})
}
