package discovery

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/member"
)

// Limits on one call of heal.
const (
	maxHealPeers  = 32          // missing processes contacted
	maxHealRecent = maxContacts // of these, the most recently lost members
)

// heal tries to reconnect to about limit missing processes: first the seeds, then the most recently
// lost members, then the rest in rotation. This repairs partitions that outlast memberlist's memory
// of dead members.
//
// Permanently crashed members stay on the list for a day. The order keeps them from delaying
// partitioned members, which are among the most recently lost.
func (d *search) heal(ctx context.Context, limit int) {
	c := d.c
	c.hooks.ResolveDepartures(ctx)
	c.roster.Prune(time.Now())
	// Finish before the next round is due, however many addresses time out.
	ctx, cancel := context.WithTimeout(ctx, max(c.tune.HealInterval, 4*c.tune.ContactTimeout))
	defer cancel()
	seeds := d.missingSeeds(ctx)
	recent, rest := d.missingMembers()
	limit -= len(seeds) + len(recent)
	if !d.healAll(ctx, seeds, nil) || !d.healAll(ctx, recent, nil) || limit <= 0 {
		return
	}
	d.healAll(ctx, d.rotate(rest, limit), func(p target) { d.lastTried = p.name })
}

// missingSeeds returns the seeds that have no live member at their address. They are in
// random order and make up at most half of a round.
func (d *search) missingSeeds(ctx context.Context) []target {
	live := d.c.roster.Addrs()
	targets, _ := d.resolve(ctx)
	missing := slices.DeleteFunc(targets, func(t target) bool { return live[t.addr] })
	d.rnd.Shuffle(len(missing), func(i, j int) { missing[i], missing[j] = missing[j], missing[i] })
	return missing[:min(len(missing), maxHealPeers/2)]
}

// missingMembers returns the most recently lost members, newest first, and the remaining lost
// members together with the unseen known peers, sorted by name.
func (d *search) missingMembers() (recent, rest []target) {
	live := d.c.roster.Addrs()
	seen := map[netip.AddrPort]bool{}
	add := func(to []target, t target) []target {
		if live[t.addr] || seen[t.addr] {
			return to
		}
		seen[t.addr] = true
		return append(to, t)
	}
	for _, m := range d.c.roster.Lost() {
		t := memberTarget(m)
		if len(recent) < maxHealRecent {
			recent = add(recent, t)
		} else {
			rest = add(rest, t)
		}
	}
	for _, k := range d.unseenPeers(time.Now()) {
		rest = add(rest, knownTarget(k))
	}
	slices.SortFunc(rest, func(p, b target) int { return strings.Compare(p.name, b.name) })
	return recent, rest
}

// rotate returns the next limit elements of rest, which is sorted by name, after lastTried. The
// first call starts at a random position, so that different nodes try different peers.
func (d *search) rotate(rest []target, limit int) []target {
	if len(rest) <= limit {
		return rest
	}
	at := d.rnd.IntN(len(rest))
	if d.lastTried != "" {
		at = sort.Search(len(rest), func(i int) bool { return rest[i].name > d.lastTried })
	}
	return slices.Concat(rest[at:], rest[:at])[:limit]
}

// healAll contacts the missing peers in groups of maxContacts and joins those that answer. After
// each group it calls done, if not nil, with the group's last peer. It returns false if ctx expired
// or discoveryLoop was woken for other work.
func (d *search) healAll(ctx context.Context, missing []target, done func(target)) bool {
	for group := range slices.Chunk(missing, maxContacts) {
		// Joining one process may have added others to the roster.
		live := d.c.roster.Addrs()
		group = slices.DeleteFunc(slices.Clone(group), func(p target) bool { return live[p.addr] })
		if !d.healGroup(ctx, group) {
			return false
		}
		if done != nil && len(group) > 0 {
			done(group[len(group)-1])
		}
	}
	return ctx.Err() == nil
}

// healGroup contacts all peers of a group at once. See healAll.
func (d *search) healGroup(ctx context.Context, group []target) bool {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := d.c.probeAll(ctx, group, &wg)
	for range group {
		select {
		case out := <-results:
			d.joinMissing(ctx, group[out.index], out)
		case <-d.c.join.wake:
			pause.Wake(d.c.join.wake)
			return false
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// joinMissing joins a missing peer that can be joined, or records why it cannot.
func (d *search) joinMissing(ctx context.Context, missing target, out probeResult) {
	err := out.err
	if missing.known || missing.memberName == "" { // a known peer or a seed
		d.c.noteAbsence(missing, err)
	}
	if err == nil {
		if d.c.isMember(out.peer) {
			return
		}
		if err = d.c.joinPeer(ctx, out.peer); err == nil {
			d.recordJoin(out.peer)
			return
		}
	}
	if ctx.Err() == nil {
		d.healFailed(missing, err)
	}
}

// isMember reports whether a process that answered at a seed's address is already a live member,
// under another address.
func (c *Controller) isMember(p peer) bool {
	m, ok := c.roster.Get(p.id.Name)
	return ok && m.Boot == p.id.Boot
}

func (d *search) healFailed(missing target, err error) {
	var taken *member.NameTakenError
	switch {
	case errors.Is(err, errSelf):
	case errors.As(err, &taken):
		d.c.ReportConflict(taken.Name, d.c.cfg.Advertise, taken.Addr)
	case missing.known && errors.Is(err, member.ErrClusterMismatch):
		d.known = slices.DeleteFunc(d.known, func(k member.KnownPeer) bool { return k.Addr == missing.addr })
	case !missing.known && missing.memberName != "" && errors.Is(err, member.ErrClusterMismatch):
		d.c.roster.Forget(missing.memberName) // another process has its address now
	case errors.Is(err, ErrForeignCluster):
		d.c.logForeign(missing, err)
	case permanent(err), errors.Is(err, member.ErrUnreachable):
		d.logRefusal(&seedError{seed: missing.name, err: err})
	default:
		d.c.log.Debug().Str("addr", missing.name).Err(err).Msg("failed to reconnect to a missing peer")
	}
}

// mergeDetector detects that two groups of members with no common history have merged, which may be
// an operator's mistake.
//
// Invariant: first is zero exactly when theirs is empty.
type mergeDetector struct {
	mu         sync.Mutex
	theirs     []string  // newly seen members that are older than newProcessAge
	ours       []string  // the other members before the first of theirs appeared
	oldest     bool      // this node had run longer than all in ours, so it remembers the most
	first      time.Time // when the first of theirs appeared
	lastReturn time.Time // when a previously known member last returned
}

// newProcessAge is the age up to which a joining process counts as newly started, and not as a
// member of another group.
const newProcessAge = 30 * time.Second

// DetectMerge records a new member for the detection of cluster merges. Call it before adding the
// member to the roster.
func (c *Controller) DetectMerge(added *member.Info, now time.Time) {
	if added.Name == c.cfg.Name || !c.Joined() {
		return
	}
	m := &c.merges
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case c.roster.KnowsName(added.Name):
		m.lastReturn = now
	case added.State == member.StateJoining || now.Sub(member.BootTime(added.Boot)) < newProcessAge:
	default:
		if len(m.theirs) == 0 {
			m.first = now
			m.ours, m.oldest = c.roster.Peers(c.cfg.Name, c.cfg.Meta.Boot)
		}
		m.theirs = append(m.theirs, added.Name)
	}
}

// merged returns the two groups, excluding this node, once wait has passed since a merge began. It
// returns nil if a partition healed, this node is not its group's oldest, or a group is a single
// node.
func (m *mergeDetector) merged(now time.Time, wait time.Duration) (ours, theirs []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.theirs) == 0 || now.Sub(m.first) < wait {
		return nil, nil
	}
	healed := m.lastReturn.After(m.first.Add(-wait)) // a known member returned too, so a partition has healed
	ours = m.ours
	theirs = m.theirs
	m.ours = nil
	m.theirs = nil
	m.first = time.Time{}
	if healed || !m.oldest || len(ours) == 0 || len(theirs) < 2 {
		return nil, nil
	}
	return ours, theirs
}

// logMerge warns when two groups have merged. Only the oldest member of each group does so, because
// a member that started during a partition cannot distinguish a merge from healing.
func (c *Controller) logMerge() {
	ours, theirs := c.merges.merged(time.Now(), 2*c.tune.ProbeInterval)
	if theirs == nil {
		return
	}
	ours = append(ours, c.cfg.Name)
	slices.Sort(ours)
	slices.Sort(theirs)
	c.log.Warn().Str("cluster", c.cfg.Cluster).Int("ours", len(ours)).Strs("our_members", firstFew(ours)).
		Int("theirs", len(theirs)).Strs("their_members", firstFew(theirs)).
		Msg("two separate clusters have merged; if this is unintended, give them different names (--cluster)")
}

func firstFew(names []string) []string { return names[:min(len(names), 5)] }
