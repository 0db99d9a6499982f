package membership

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// Limits for one search for missing members.
const (
	healMost   = 32          // missing processes contacted
	healRecent = maxContacts // of these, the ones that were lost last
)

// missingPeer is a process that should be in the cluster but is not.
type missingPeer struct {
	target
	member string // the name of a lost member; empty for others
}

// heal looks for processes that should be in the cluster but are not, and contacts at most most of
// them. It tries the seeds first, then the members that were lost last, then the others in
// rotation. That repairs a partition that lasted longer than gossip remembers the dead.
//
// Members that crashed for good stay candidates for a day. They must not delay the search for
// members that were cut off, which are among those lost last.
func (d *discovery) heal(ctx context.Context, most int) {
	c := d.c
	c.resolvePastEnds(ctx)
	c.roster.prune(time.Now())
	// End the round before the next one is due, however many addresses silently drop packets.
	ctx, cancel := context.WithTimeout(ctx, max(c.tune.rejoin, 4*c.tune.contact))
	defer cancel()
	seeds := d.missingSeeds(ctx)
	recent, rest := d.missingMembers()
	if c.cfg.Planted.HealOne {
		all := slices.Concat(seeds, recent, rest)
		d.rnd.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		seeds, recent, rest = all[:min(len(all), 1)], nil, nil
	}
	most -= len(seeds) + len(recent)
	if !d.healAll(ctx, seeds, nil) || !d.healAll(ctx, recent, nil) || most <= 0 {
		return
	}
	d.healAll(ctx, d.rotate(rest, most), func(p missingPeer) { d.lastTried = p.key() })
}

// key returns the key by which missing peers are sorted for the rotation.
func (missing *missingPeer) key() string { return missing.name }

// missingSeeds returns the seeds that have no live member at any of their addresses. They are in
// random order and make up at most half of a round.
func (d *discovery) missingSeeds(ctx context.Context) []missingPeer {
	var missing []missingPeer
	live := d.c.roster.addrs()
	targets, _ := d.c.resolve(ctx)
	for _, t := range targets {
		if !livesAtOneOf(live, t.addrs) {
			missing = append(missing, missingPeer{target: t})
		}
	}
	d.rnd.Shuffle(len(missing), func(i, j int) { missing[i], missing[j] = missing[j], missing[i] })
	return missing[:min(len(missing), healMost/2)]
}

func livesAtOneOf(live map[netip.AddrPort]bool, addrs []netip.AddrPort) bool {
	return slices.ContainsFunc(addrs, func(a netip.AddrPort) bool { return live[a] })
}

// missingMembers returns the members that are missing. recent are those lost last, the latest
// first. rest are the others, and known peers of an earlier run that this node has not met, sorted
// by key.
func (d *discovery) missingMembers() (recent, rest []missingPeer) {
	live := d.c.roster.addrs()
	seen := map[netip.AddrPort]bool{}
	add := func(to []missingPeer, t target, member string) []missingPeer {
		if addr := t.addrs[0]; live[addr] || seen[addr] {
			return to
		}
		seen[t.addrs[0]] = true
		return append(to, missingPeer{t, member})
	}
	for _, m := range d.c.roster.lost() {
		t := target{name: m.Addr.String(), addrs: []netip.AddrPort{m.Addr}, unverified: true, memberName: m.Name}
		if len(recent) < healRecent {
			recent = add(recent, t, m.Name)
		} else {
			rest = add(rest, t, m.Name)
		}
	}
	for _, k := range d.unmetPeers(time.Now()) {
		rest = add(rest, k.target(), "")
	}
	slices.SortFunc(rest, func(p, b missingPeer) int { return strings.Compare(p.key(), b.key()) })
	return recent, rest
}

// rotate returns the next most elements of rest, which is sorted by key, after the one that was
// contacted last. The first time it starts at a random one, so that nodes begin with different
// ones.
func (d *discovery) rotate(rest []missingPeer, most int) []missingPeer {
	if len(rest) <= most {
		return rest
	}
	at := d.rnd.IntN(len(rest))
	if d.lastTried != "" {
		at, _ = slices.BinarySearchFunc(rest, d.lastTried, func(p missingPeer, last string) int {
			if p.key() <= last {
				return -1
			}
			return 1
		})
	}
	return slices.Concat(rest[at:], rest[:at])[:most]
}

// healAll contacts missing peers, maxContacts at a time, and joins those that answer. After each
// group, it calls done with the last one contacted. done may be nil. healAll reports whether it
// came to the end: not if ctx ended, and not if the discovery loop is needed for something else.
func (d *discovery) healAll(ctx context.Context, missing []missingPeer, done func(missingPeer)) bool {
	for group := range slices.Chunk(missing, maxContacts) {
		// A process that was joined a moment ago may have brought others along.
		live := d.c.roster.addrs()
		group = slices.DeleteFunc(slices.Clone(group), func(p missingPeer) bool { return livesAtOneOf(live, p.addrs) })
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
func (d *discovery) healGroup(ctx context.Context, group []missingPeer) bool {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	targets := make([]target, len(group))
	for i, p := range group {
		targets[i] = p.target
	}
	results := d.c.probeAll(ctx, targets, &wg)
	for range group {
		select {
		case out := <-results:
			d.joinMissing(ctx, &group[out.index], out)
		case <-d.c.join.wake:
			d.c.join.poke()
			return false
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// joinMissing joins a missing peer that can be joined, or records why it cannot.
func (d *discovery) joinMissing(ctx context.Context, missing *missingPeer, out probeResult) {
	err := out.err
	if missing.member == "" {
		d.c.noteAbsence(missing.target, err)
	}
	if err == nil {
		if d.isMember(out.peer) {
			return
		}
		if err = d.c.joinPeer(ctx, out.peer); err == nil {
			d.joinedBy(out.peer)
			return
		}
	}
	if ctx.Err() == nil {
		d.healFailed(missing, err)
	}
}

// isMember reports whether a process that answered at a seed's address is already a live member,
// under another address.
func (d *discovery) isMember(p peer) bool {
	m, ok := d.c.roster.get(p.id.Name)
	return ok && m.Boot == p.id.Boot
}

func (d *discovery) healFailed(missing *missingPeer, err error) {
	var taken *NameTakenError
	switch {
	case errors.Is(err, errSelf):
	case errors.As(err, &taken):
		d.c.conflicts.report(conflict{name: taken.Name, known: d.c.cfg.Advertise, other: taken.Addr})
	case missing.known && errors.Is(err, ErrClusterMismatch):
		d.dropKnown(missing.addrs[0])
	case missing.member != "" && errors.Is(err, ErrClusterMismatch):
		d.c.roster.forget(missing.member) // another process has its address now
	case errors.Is(err, ErrStranger):
		d.c.logStranger(missing.target, err)
	case permanent(err), errors.Is(err, ErrUnreachable):
		d.logRefusal(&seedError{seed: missing.name, err: err})
	default:
		d.c.log.Debug().Str("addr", missing.name).Err(err).Msg("a missing process cannot be joined")
	}
}

// mergeDetector notices when two groups of members that had never met merge. It cannot know whether
// that is intended.
//
// Invariant: first is zero exactly when theirs is empty.
type mergeDetector struct {
	mu       sync.Mutex
	theirs   []string  // processes that have run for a while and that this node did not know
	ours     []string  // the members before the first of them came, without this node
	oldest   bool      // this node had run longer than all in ours, so it remembers the most
	first    time.Time // when the first of them came
	reunited time.Time // when a member that this node knew came back
}

// newcomerAge is how long a process may have run and still count as new when it joins.
const newcomerAge = 30 * time.Second

// joined records a member that has just come. It must be called before the roster has the member.
func (m *mergeDetector) joined(c *Cluster, member *Member, now time.Time) {
	if member.Name == c.cfg.Name || !c.Joined() {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case c.roster.knowsName(member.Name):
		m.reunited = now
	case member.State == StateJoining || now.Sub(BootTime(member.Boot)) < newcomerAge:
	default:
		if len(m.theirs) == 0 {
			m.first = now
			m.ours, m.oldest = c.roster.group(c.cfg.Name, c.cfg.Meta.Boot)
		}
		m.theirs = append(m.theirs, member.Name)
	}
}

// merged returns the two groups, without this node, once they have merged.
func (m *mergeDetector) merged(now time.Time, wait time.Duration) (ours, theirs []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.theirs) == 0 || now.Sub(m.first) < wait {
		return nil, nil
	}
	healed := m.reunited.After(m.first.Add(-wait)) // a healed partition: some beyond it were known
	ours, theirs = m.ours, m.theirs
	m.ours, m.theirs, m.first = nil, nil, time.Time{}
	if healed || !m.oldest || len(ours) == 0 || len(theirs) < 2 {
		return nil, nil
	}
	return ours, theirs
}

// logMerge logs when two groups have merged. In each group only the member that has run longest
// does so. One that started while the groups were apart knows nobody of the other side.
func (c *Cluster) logMerge() {
	ours, theirs := c.merges.merged(time.Now(), 2*c.tune.probeInterval)
	if theirs == nil {
		return
	}
	ours = append(ours, c.cfg.Name)
	slices.Sort(ours)
	slices.Sort(theirs)
	c.log.Warn().Str("cluster", c.cfg.Cluster).Int("ours", len(ours)).Strs("our_members", firstFew(ours)).
		Int("theirs", len(theirs)).Strs("their_members", firstFew(theirs)).
		Msg("two groups of members that had never met have become one cluster: if that is not meant, give each a name of its own (--cluster)")
}

// firstFew returns the first few names.
func firstFew(names []string) []string { return names[:min(len(names), 5)] }
