package node

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// noTakerTimeout is the least time that a leaving node waits while nobody claims anything. If
// detecting the crash of a taker takes longer, the node waits for that long.
const noTakerTimeout = 2 * time.Second

// confirm tells the former holders of partitions, and the witnesses, that the partitions are here
// and that the hooks have returned. taken has the partitions by the name of the node to tell.
func (k *keyspace) confirm(ctx context.Context, taken map[string][]uint32) {
	var telling sync.WaitGroup
	for _, name := range slices.Sorted(maps.Keys(taken)) {
		if k.view.Load().peers[name] == nil {
			continue
		}
		telling.Go(func() {
			req := &ClaimRequest{Node: k.cfg.Name, Boot: k.boot, Service: k.service, Partitions: taken[name], Done: true}
			req.Terms = k.chain.termsOf(req.Partitions)
			if _, err := Claim.Call(ctx, k.mesh, req, rpc.Peer(name), rpc.Timeout(claimTimeout)); err != nil {
				k.log.Debug().Err(err).Str("member", name).Msg("a former owner was not told that its partitions have arrived")
			}
		})
	}
	telling.Wait()
}

// waitTaken makes a leaving node wait until others have taken over the partitions of all services
// with hooks, or until there is nobody to do so.
func (r *routing) waitTaken(ctx context.Context) {
	var waiting sync.WaitGroup
	for _, k := range r.allSpaces() {
		waiting.Go(func() { k.waitTaken(ctx) })
	}
	waiting.Wait()
}

// waitTaken waits until others have taken over the partitions of one service.
func (k *keyspace) waitTaken(ctx context.Context) {
	h := &k.chain
	h.mu.Lock()
	has := len(h.records) > 0
	h.mu.Unlock()
	if !has {
		return
	}
	if due, ok := ctx.Deadline(); ok { // the rest of the stop needs time, too
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(due)*3/4)
		defer cancel()
	}
	takers := make(map[process]bool)
	patience := max(noTakerTimeout, k.cfg.Profile.DetectionTime(len(k.view.Load().members.Members)))
	for last, since := -1, time.Now(); ; {
		v := k.view.Load()
		k.askTakers(ctx, v, takers)
		h.mu.Lock()
		waiting, claimed := h.outstandingLocked(v, k.tableIn(v), takers)
		changed := h.changed
		h.mu.Unlock()
		if waiting != last {
			last, since = waiting, time.Now()
		}
		left := patience - time.Since(since)
		switch {
		case waiting == 0:
			return
		case claimed > 0:
			left = patience
		}
		if left <= 0 || !waitChange(ctx, changed, v, left) {
			k.log.Warn().Int("partitions", waiting).Msg("leaving with partitions that nobody has taken over")
			return
		}
	}
}

// waitChange waits until a record or the view changes, but no longer than atMost. It returns false
// if ctx has ended.
func waitChange(ctx context.Context, changed <-chan struct{}, v *view, atMost time.Duration) bool {
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	select {
	case <-changed:
	case <-v.changed:
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// askTakers asks the members that are not in takers yet whether they take over partitions. A member
// that does not answer may do so.
func (k *keyspace) askTakers(ctx context.Context, v *view, takers map[process]bool) {
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, name := range v.provenNames() {
		p := v.peers[name]
		if p == nil {
			continue
		}
		who := process{name, p.boot}
		mu.Lock()
		_, asked := takers[who]
		takers[who] = true
		mu.Unlock()
		if asked {
			continue
		}
		asking.Go(func() {
			reply, err := Claim.Call(ctx, k.mesh, &ClaimRequest{Node: k.cfg.Name, Boot: k.boot, Service: k.service}, rpc.Peer(name), rpc.Timeout(claimTimeout))
			mu.Lock()
			defer mu.Unlock()
			takers[who] = err != nil && rpc.CodeOf(err) != rpc.Unimplemented || err == nil && reply.Tracks
		})
	}
	asking.Wait()
}

// outstandingLocked counts the partitions that others have yet to take over, and how many of these
// they have claimed. The caller holds mu.
func (c *chain) outstandingLocked(v *view, table *router.Table, takers map[process]bool) (waiting, claimed int) {
	for p, r := range c.records {
		switch {
		case !r.told: // the state was never here
		case r.to == (process{}), !r.taken && !v.lives(r.to): // the next owner has yet to claim it
			if owner := v.peers[table.Owner(p)]; owner != nil && takers[process{owner.Name(), owner.boot}] {
				waiting++
			}
		case !r.taken:
			waiting++
			claimed++
		}
	}
	return waiting, claimed
}

// maxWitnesses is how many of a partition's next owners are told who has it. They are the likeliest
// to gain it if that node crashes, and claims ask them like everybody else. So after a crash it is
// still known who had what, unless the crash takes all of them at once.
const maxWitnesses = 2

// appendWitnesses appends the witnesses of a partition: its first owners other than this node.
func (r *routing) appendWitnesses(table *router.Table, p uint32, to []string) []string {
	own := 0
	for _, name := range table.Owners(p, maxWitnesses+1, make([]string, 0, maxWitnesses+1)) {
		if name != r.cfg.Name && own < maxWitnesses {
			to = append(to, name)
			own++
		}
	}
	return to
}

// renewWitnesses tells what this node has to the witnesses by a new table that were none by the
// table before. One hook does it for all. It does not wait for an answer, because terms put late
// news in order.
func (k *keyspace) renewWitnesses(hook *ownershipHook, table *router.Table) {
	before := hook.witnessed
	hook.witnessed = table
	if before == nil || before == table {
		return
	}
	k.hooksRun.Go(func() { // the running hook keeps the count above zero
		delay, cancel := context.WithTimeout(k.ctx, witnessDelay)
		defer cancel()
		_ = k.waitView(delay, func(v *view) bool {
			_, gone, _ := compare(before, k.tableIn(v))
			return len(gone) > 0 || before.Len() <= maxWitnesses
		})
		if k.ctx.Err() == nil {
			k.confirm(k.ctx, k.newWitnesses(hook, before, table))
		}
	})
}

// witnessDelay is how long this node waits before it tells new witnesses, if enough former ones are
// still there. A node that has just joined should serve the calls that wait for it first.
const witnessDelay = 250 * time.Millisecond

// newWitnesses returns, for each member, the partitions that it witnesses by table but did not by
// before. It returns nil for all hooks but the first.
func (k *keyspace) newWitnesses(hook *ownershipHook, before, table *router.Table) map[string][]uint32 {
	k.chain.mu.Lock()
	first, done := k.chain.hooks[0] == hook, slices.Clone(hook.done)
	for _, other := range k.chain.hooks { // a former owner that hears of it drops its state
		done.keep(other.done)
	}
	k.chain.mu.Unlock() // claims must not wait for the rest
	if !first {
		return nil
	}
	news := make(map[string][]uint32)
	var was, now []string
	for _, p := range table.Owned(k.cfg.Name) {
		if !done.contains(p) {
			continue
		}
		was, now = k.appendWitnesses(before, p, was[:0]), k.appendWitnesses(table, p, now[:0])
		for _, name := range now {
			if !slices.Contains(was, name) {
				news[name] = append(news[name], p)
			}
		}
	}
	return news
}

// termsOf returns the terms of this node's records of partitions.
func (c *chain) termsOf(partitions []uint32) []uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	terms := make([]uint64, len(partitions))
	for i, p := range partitions {
		terms[i] = c.records[p].term
	}
	return terms
}
