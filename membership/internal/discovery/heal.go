package discovery

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
)

// Limits on one call of heal.
const (
	maxHealPeers  = 32          // missing processes contacted
	maxHealRecent = maxContacts // of these, the most recently lost members
)

// missingPeer is a process that should be in the cluster but is not.
type missingPeer struct {
	target
	member string // the name of a lost member; empty for others
}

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
	if c.cfg.Planted.HealOne {
		all := slices.Concat(seeds, recent, rest)
		d.rnd.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		seeds, recent, rest = all[:min(len(all), 1)], nil, nil
	}
	limit -= len(seeds) + len(recent)
	if !d.healAll(ctx, seeds, nil) || !d.healAll(ctx, recent, nil) || limit <= 0 {
		return
	}
	d.healAll(ctx, d.rotate(rest, limit), func(p missingPeer) { d.lastTried = p.name })
}

// missingSeeds returns the seeds that have no live member at any of their addresses. They are in
// random order and make up at most half of a round.
func (d *search) missingSeeds(ctx context.Context) []missingPeer {
	var missing []missingPeer
	live := d.c.roster.Addrs()
	targets, _ := d.c.resolve(ctx)
	for _, t := range targets {
		if !containsAny(live, t.addrs) {
			missing = append(missing, missingPeer{target: t})
		}
	}
	d.rnd.Shuffle(len(missing), func(i, j int) { missing[i], missing[j] = missing[j], missing[i] })
	return missing[:min(len(missing), maxHealPeers/2)]
}

func containsAny(live map[netip.AddrPort]bool, addrs []netip.AddrPort) bool {
	return slices.ContainsFunc(addrs, func(a netip.AddrPort) bool { return live[a] })
}

// missingMembers returns the most recently lost members, newest first, and the remaining lost
// members together with the unseen known peers, sorted by name.
func (d *search) missingMembers() (recent, rest []missingPeer) {
	live := d.c.roster.Addrs()
	seen := map[netip.AddrPort]bool{}
	add := func(to []missingPeer, t target, member string) []missingPeer {
		if addr := t.addrs[0]; live[addr] || seen[addr] {
			return to
		}
		seen[t.addrs[0]] = true
		return append(to, missingPeer{t, member})
	}
	for _, m := range d.c.roster.Lost() {
		t := memberTarget(m)
		if len(recent) < maxHealRecent {
			recent = add(recent, t, m.Name)
		} else {
			rest = add(rest, t, m.Name)
		}
	}
	for _, k := range d.unseenPeers(time.Now()) {
		rest = add(rest, knownTarget(k), "")
	}
	slices.SortFunc(rest, func(p, b missingPeer) int { return strings.Compare(p.name, b.name) })
	return recent, rest
}

// rotate returns the next limit elements of rest, which is sorted by name, after lastTried. The
// first call starts at a random position, so that different nodes try different peers.
func (d *search) rotate(rest []missingPeer, limit int) []missingPeer {
	if len(rest) <= limit {
		return rest
	}
	at := d.rnd.IntN(len(rest))
	if d.lastTried != "" {
		at, _ = slices.BinarySearchFunc(rest, d.lastTried, func(p missingPeer, last string) int {
			if p.name <= last {
				return -1
			}
			return 1
		})
	}
	return slices.Concat(rest[at:], rest[:at])[:limit]
}

// healAll contacts the missing peers in groups of maxContacts and joins those that answer. After
// each group it calls done, if not nil, with the group's last peer. It returns false if ctx expired
// or discoveryLoop was woken for other work.
func (d *search) healAll(ctx context.Context, missing []missingPeer, done func(missingPeer)) bool {
	for group := range slices.Chunk(missing, maxContacts) {
		// Joining one process may have added others to the roster.
		live := d.c.roster.Addrs()
		group = slices.DeleteFunc(slices.Clone(group), func(p missingPeer) bool { return containsAny(live, p.addrs) })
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
func (d *search) healGroup(ctx context.Context, group []missingPeer) bool {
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
			d.c.join.notify()
			return false
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// joinMissing joins a missing peer that can be joined, or records why it cannot.
func (d *search) joinMissing(ctx context.Context, missing *missingPeer, out probeResult) {
	err := out.err
	if missing.member == "" {
		d.c.noteAbsence(missing.target, err)
	}
	if err == nil {
		if d.isMember(out.peer) {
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
func (d *search) isMember(p peer) bool {
	m, ok := d.c.roster.Get(p.id.Name)
	return ok && m.Boot == p.id.Boot
}

func (d *search) healFailed(missing *missingPeer, err error) {
	var taken *membership.NameTakenError
	switch {
	case errors.Is(err, errSelf):
	case errors.As(err, &taken):
		d.c.conflicts.report(conflict{name: taken.Name, known: d.c.cfg.Advertise, other: taken.Addr})
	case missing.known && errors.Is(err, membership.ErrClusterMismatch):
		d.dropKnown(missing.addrs[0])
	case missing.member != "" && errors.Is(err, membership.ErrClusterMismatch):
		d.c.roster.Forget(missing.member) // another process has its address now
	case errors.Is(err, ErrForeignCluster):
		d.c.logForeign(missing.target, err)
	case permanent(err), errors.Is(err, membership.ErrUnreachable):
		d.logRefusal(&seedError{seed: missing.name, err: err})
	default:
		d.c.log.Debug().Str("addr", missing.name).Err(err).Msg("failed to reconnect to a missing peer")
	}
}
