package membership

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
)

// Limits for the tombstones that a node keeps, and for those that it sends to a joining node.
const (
	tombstoneAge      = 24 * time.Hour
	maxTombstones     = 4096
	maxTombstonesSent = 256
)

// tombstones holds the boot ids of processes that have left for good. Gossip forgets them within
// half a minute. A node that was frozen or cut off since before then would bring them back as live
// members.
//
// A process that was found dead while it drained has a tombstone, too. If it was only frozen, it
// may come back to finish draining, but never to serve.
//
// Invariant: it holds at most maxTombstones, and none was older than tombstoneAge when it was
// added.
type tombstones struct {
	mu   sync.Mutex
	left map[uint64]time.Time // when each process left, by boot id
}

// add records processes that left at the time at, and reports whether any of them is new.
func (t *tombstones) add(now, at time.Time, boots ...uint64) (added bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, boot := range boots {
		if _, ok := t.left[boot]; ok || boot == 0 || now.Sub(at) > tombstoneAge {
			continue
		}
		if len(t.left) >= maxTombstones {
			t.makeRoomLocked(now)
		}
		if t.left == nil {
			t.left = map[uint64]time.Time{}
		}
		t.left[boot] = at
		added = true
	}
	return added
}

// makeRoomLocked removes the entries that are too old, or else the oldest one.
func (t *tombstones) makeRoomLocked(now time.Time) {
	var oldest uint64
	for boot, at := range t.left {
		if now.Sub(at) > tombstoneAge {
			delete(t.left, boot)
		} else if first := t.left[oldest]; oldest == 0 || at.Before(first) || at.Equal(first) && boot < oldest {
			oldest = boot
		}
	}
	if len(t.left) >= maxTombstones {
		delete(t.left, oldest)
	}
}

// any reports whether any process has left.
func (t *tombstones) any() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.left) > 0
}

// has reports whether a process has left.
func (t *tombstones) has(boot uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, ok := t.left[boot]
	return ok
}

// The format of what a joining node is told: a version byte, then for each process its boot id and
// how many seconds ago it left, all big-endian.
const (
	tombstonesVersion = 1
	tombstoneSize     = 12
)

// encode returns the processes that left last, at most maxTombstonesSent, or nil if there are none.
func (t *tombstones) encode(now time.Time) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	type tombstone struct {
		boot uint64
		at   time.Time
	}
	last := make([]tombstone, 0, len(t.left))
	for boot, at := range t.left {
		if now.Sub(at) <= tombstoneAge {
			last = append(last, tombstone{boot, at})
		}
	}
	if len(last) == 0 {
		return nil
	}
	slices.SortFunc(last, func(a, b tombstone) int {
		if c := b.at.Compare(a.at); c != 0 {
			return c
		}
		return int(int64(a.boot>>1) - int64(b.boot>>1))
	})
	last = last[:min(len(last), maxTombstonesSent)]
	out := append(make([]byte, 0, 1+tombstoneSize*len(last)), tombstonesVersion)
	for _, one := range last {
		out = binary.BigEndian.AppendUint64(out, one.boot)
		out = binary.BigEndian.AppendUint32(out, uint32(max(now.Sub(one.at), 0)/time.Second))
	}
	return out
}

// merge adds the processes that another node has encoded, and reports whether any of them is new.
// It ignores malformed input.
func (t *tombstones) merge(encoded []byte, now time.Time) (added bool) {
	if len(encoded) == 0 || encoded[0] != tombstonesVersion || len(encoded)%tombstoneSize != 1 || len(encoded) > 1+tombstoneSize*maxTombstonesSent {
		return false
	}
	for one := range slices.Chunk(encoded[1:], tombstoneSize) {
		ago := time.Duration(binary.BigEndian.Uint32(one[8:])) * time.Second
		added = t.add(now, now.Add(-ago), binary.BigEndian.Uint64(one)) || added
	}
	return added
}

// buried reports whether a tombstone contradicts that a process is alive in this state.
func (c *Cluster) buried(name string, boot uint64, state State) bool {
	return c.tombstones.has(boot) && (state != StateDraining || !c.roster.mayDrain(name, boot))
}

// mayDrain reports whether this node knows a process, and has not heard that its leave is complete.
func (r *roster) mayDrain(name string, boot uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.live[name]; ok {
		return m.Boot == boot
	}
	p := r.past[name]
	return p.Boot == boot && p.Health != HealthLeft
}

// enforceTombstones tells gossip that live members have in fact left. That happens when this node,
// or the members that it joined by, did not hear of it at the time.
func (c *Cluster) enforceTombstones() {
	for _, m := range c.roster.members() {
		if m.Name != c.cfg.Name && c.buried(m.Name, m.Boot, m.State) {
			c.log.Info().Str("member", m.Name).Msg("a member has left while this node did not hear of it")
			c.injectFault(deadMessage, m, m.Name)
		}
	}
}

// resolvePastEnds records which of the members that are gone died and which left.
func (c *Cluster) resolvePastEnds(ctx context.Context) {
	if !c.roster.unresolved() {
		return
	}
	states, err := c.localStates(ctx)
	if err != nil {
		return
	}
	left := c.roster.resolveEnds(states)
	if c.cfg.Planted.ForgetLeft {
		return
	}
	for _, m := range left {
		c.tombstones.add(time.Now(), m.Since, m.Boot)
	}
}

// addLost queues that a member ended unannounced. It reports whether there was room, so that
// offerRefutation will handle the member.
func (q *updateQueue) addLost(m lostMember) bool {
	q.mu.Lock()
	full := len(q.pending.lost) >= maxPendingUpdates
	if !full {
		q.pending.lost = append(q.pending.lost, m)
	}
	q.mu.Unlock()
	if !full {
		q.add(memberLost)
	}
	return !full
}

// offerRefutation handles members that ended unannounced. It makes a suspicion of each end that is
// doubted. If gossip reports one of them as having
// left, offerRefutation makes a push/pull with that member. Nobody else does, as gossip sends
// nothing to members that left. A member that is alive after all learns of the report and refutes
// it. Until it had its chance to do so, it does not count as having left for good.
func (c *Cluster) offerRefutation(members []lostMember) {
	if len(members) == 0 {
		return
	}
	states, _ := c.localStates(c.ctx) // after an error there is nobody to tell
	for _, m := range members {
		at := slices.IndexFunc(states, func(s nodeState) bool { return s.Name == m.Name && !s.live() })
		if at >= 0 && m.doubted && states[at].Health == HealthDead {
			c.life.news.Load().put(m.Name, faultMessage(suspectMessage, states[at].Incarnation, m.Name, c.cfg.Name))
		}
		if at < 0 || states[at].Health != HealthLeft {
			c.roster.endRefutation(m.Name, m.Boot)
			continue
		}
		c.tasks.Go(func() {
			defer c.roster.endRefutation(m.Name, m.Boot)
			// The member learns of it in the first push/pull. If packets do not get through, its
			// refutation comes back in a later one.
			for i := range maxPushPullTries {
				if !c.pushPullNode(m.Member) || !pause.For(c.ctx, c.tune.gossipInterval/8<<i) {
					return
				}
				if _, live := c.roster.get(m.Name); live {
					return
				}
			}
		})
	}
}

// allowRefutation makes resolveEnds wait before it decides whether a member that is gone has left.
// The caller has just called end for it.
func (r *roster) allowRefutation(name string) { r.setRefutable(name, 0, true) }

// endRefutation makes resolveEnds accept what gossip says of the process with this boot id.
func (r *roster) endRefutation(name string, boot uint64) { r.setRefutable(name, boot, false) }

// setRefutable sets whether a process that is gone may still refute that it has left. Boot 0
// matches any process of the name.
func (r *roster) setRefutable(name string, boot uint64, refutable bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p, ok := r.past[name]; ok && (boot == 0 || p.Boot == boot) {
		p.refutable = refutable
		r.past[name] = p
	}
}
