package gossip

import (
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// resendsPerProbe is how often a suspicion is resent in one probe interval: every 250 ms with the profile LAN.
const resendsPerProbe = 4

// resendFanout is how many random members get each repetition of a suspicion or an alive message.
const resendFanout = 2

// askAlive is the first byte of a user message that asks a member for its latest alive message. The sender's name follows. The
// lower values are those of loss.Type.
const askAlive = 16

// askToPassOn is the first byte of a user message that asks a member to send a suspicion to its suspect. The suspect's incarnation
// in four bytes and its name follow. A suspicion itself would not do, because a member gossips each only when it first hears it.
const askToPassOn = 18

// resender lets a member that is reachable again refute its suspicion in time. memberlist gossips each message only for a few
// hundred milliseconds, so an outage swallows the suspicion, or its refutation. The resender repeats this node's suspicions to
// their suspects, directly and through random members, in case a link is cut. It also asks the suspects for their alive messages,
// because a suspect does not answer a suspicion that it has already refuted.
//
// It also repeats each new alive message of this node to random members: a refutation, or an update of the metadata. The link to
// the member that resends may be cut, and a node ignores a suspicion from a member that has missed its latest alive message.
//
// Invariant: due is nil exactly while no suspicion and no alive message is to be repeated. Only suspectLoop uses a resender.
type resender struct {
	c          *Cluster
	pending    map[string]swim.Node // the suspects, by name
	random     *rand.Rand
	aliveUntil time.Time
	due        <-chan time.Time
	rounds     int
}

func (r *resender) add(suspect swim.Node) {
	r.pending[suspect.Name] = suspect
	r.schedule()
}

// addAlive repeats this node's alive message until the shortest suspicion would have expired.
func (r *resender) addAlive() {
	r.aliveUntil = time.Now().Add(r.c.tune.MaxPause())
	r.schedule()
}

func (r *resender) schedule() {
	if r.due == nil {
		r.due = time.After(r.c.tune.ProbeInterval / resendsPerProbe)
	}
}

func (r *resender) send() {
	if r.rounds++; r.rounds%resendsPerProbe == 0 { // Reading the members' health takes time in a large cluster.
		r.dropSettled()
	}
	others := r.c.roster.Sample(r.random, resendFanout, r.c.cfg.Name)
	for _, name := range slices.Sorted(maps.Keys(r.pending)) {
		suspect := r.pending[name]
		r.c.list.SendSuspect(suspect, suspect.Addr)
		r.c.list.SendMessage(append([]byte{askAlive}, r.c.cfg.Name...), suspect.Addr)
		request := append(binary.BigEndian.AppendUint32([]byte{askToPassOn}, suspect.Incarnation), name...)
		for _, other := range others {
			r.c.list.SendMessage(request, other.Addr)
		}
	}
	repeatsAlive := time.Now().Before(r.aliveUntil) && !r.c.hasLeft()
	if own := r.c.own.alive.Load(); repeatsAlive && own != nil {
		for _, other := range others {
			r.c.list.SendAlive(*own, other.Addr)
		}
	}
	r.due = nil
	if len(r.pending) > 0 || repeatsAlive {
		r.schedule()
	}
}

// dropSettled keeps only the members that are still suspect.
func (r *resender) dropSettled() {
	states, _ := r.c.list.LocalState(r.c.ctx) // none if the node has stopped
	suspects := map[string]swim.Node{}
	for _, s := range states {
		if _, isPending := r.pending[s.Name]; isPending && s.Health == member.HealthSuspect {
			suspects[s.Name] = s
		}
	}
	r.pending = suspects
}

// answerAskAlive sends only to the address of a live member, so a forged message cannot direct the answer elsewhere.
func (c *Cluster) answerAskAlive(asker string) {
	own := c.own.alive.Load()
	if peer, isLive := c.roster.Get(asker); isLive && own != nil {
		c.list.SendAlive(*own, peer.Addr)
	}
}

// passOnSuspicion forwards the suspicion in an askToPassOn message to its suspect, which must be a live member. This node's
// own view of the suspect does not change.
func (c *Cluster) passOnSuspicion(request []byte) {
	const incarnationBytes = 4
	if len(request) < incarnationBytes {
		return
	}
	if peer, isLive := c.roster.Get(string(request[incarnationBytes:])); isLive && peer.Name != c.cfg.Name {
		c.list.SendSuspect(swim.Node{Name: peer.Name, Incarnation: binary.BigEndian.Uint32(request)}, peer.Addr)
	}
}
