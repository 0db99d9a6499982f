package node

import (
	"context"
	"strings"

	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Claim asks a node who served partitions last. With Take, the node also passes those that it
// served itself on to the caller. Only members may call it, and only for themselves.
var Claim = rpc.NewMethod[ClaimRequest, ClaimReply]("mesh.Claim", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))

type (
	// ClaimRequest asks about partitions.
	ClaimRequest struct {
		Node       string   `json:"node"` // name of the caller; Boot is its boot id
		Boot       uint64   `json:"boot"`
		Service    string   `json:"service"` // whose partitions; see OnOwnership
		Partitions []uint32 `json:"partitions"`
		Take       bool     `json:"take"`  // pass them on to the caller
		Final      bool     `json:"final"` // the caller waits no longer: only what is coming counts as busy
		Done       bool     `json:"done"`  // no question: the caller's hooks have the partitions
		Terms      []uint64 `json:"terms"` // with Done: the terms of the caller's records
	}
	// ClaimReply lists what the node knows. It leaves out partitions of which the node knows
	// nothing.
	ClaimReply struct {
		Tracks bool         `json:"tracks"` // the node has ownership hooks
		Found  []ClaimGroup `json:"found"`
	}
	// ClaimGroup is a group of partitions with one answer. A partition may be in two groups: one
	// says what the node knows of the chain of its holders, the other is ClaimEnded.
	ClaimGroup struct {
		State      ClaimState `json:"state"`
		Node       string     `json:"node"` // see ClaimState; Boot is its boot id, if known
		Boot       uint64     `json:"boot"`
		Fate       Fate       `json:"fate"`
		Taken      bool       `json:"taken"`            // with ClaimGone: Node has confirmed that it has them
		Coming     bool       `json:"coming,omitempty"` // with ClaimBusy: the asked node has yet to confirm their state
		Owed       []string   `json:"owed"`             // with ClaimHere: others to tell that the caller has them
		Partitions []uint32   `json:"partitions"`
		Terms      []uint64   `json:"terms"` // one for each partition; they grow along the chain
	}
	// ClaimState is an answer to a claim.
	ClaimState uint8
)

// The answers to a claim.
const (
	// ClaimHere: the asked node is the last of the chain. With Take it has passed the partition on.
	// The state is at Node, which is the asked node or the one that it would have fetched the state
	// from. Fate says what became of Node.
	ClaimHere ClaimState = iota
	// ClaimBusy: the asked node still serves the partition, still runs its hooks, or claims it as
	// well. Ask again.
	ClaimBusy
	// ClaimGone: the asked node has passed the partition on to Node. Until Node has confirmed that
	// it has it, the state may still be at the asked node.
	ClaimGone
	// ClaimEnded: the asked node saw the end of Node, which owned the partition by its table. Fate
	// says how Node ended, and the term is the time of that.
	ClaimEnded
)

// claimAnswer is a node's answer about one partition.
type claimAnswer struct {
	state  ClaimState
	node   process
	fate   Fate
	taken  bool
	coming bool
	owed   string // names, each followed by a newline
}

// claim answers a node that has gained partitions.
func (r *routing) claim(ctx context.Context, req *ClaimRequest) (*ClaimReply, error) {
	// A caller that this node does not know as a member yet only learns that it must ask again.
	if about, ok := rpc.InfoFrom(ctx); !ok || about.Peer != req.Node || about.Caller.Name != req.Node {
		return nil, rpc.Errorf(rpc.PermissionDenied, "%s is for members, about themselves", Claim.Name())
	}
	k := r.findSpace(req.Service)
	if k == nil {
		return &ClaimReply{}, nil
	}
	return k.claim(req)
}

// claim answers about the partitions of one service.
func (k *keyspace) claim(req *ClaimRequest) (*ClaimReply, error) {
	h := &k.chain
	if req.Done {
		if len(req.Terms) != len(req.Partitions) {
			return nil, rpc.Errorf(rpc.InvalidArgument, "%d terms of %d partitions", len(req.Terms), len(req.Partitions))
		}
		v, by := k.view.Load(), process{req.Node, req.Boot}
		had := h.taken(k.tableIn(v), by, !k.departed.heard(v, by), req.Partitions, req.Terms)
		if m := k.mover.Load(); m != nil && v.lives(by) {
			m.superseded(req.Node, had)
		}
		return &ClaimReply{Tracks: h.takesPart()}, nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	v := k.view.Load() // after the lock: see conclude
	reply := &ClaimReply{Tracks: h.records != nil}
	if !reply.Tracks {
		return reply, nil
	}
	groups := make(map[claimAnswer]int)
	add := func(a claimAnswer, p uint32, term uint64) {
		at, known := groups[a]
		if !known {
			at = len(reply.Found)
			groups[a] = at
			reply.Found = append(reply.Found, a.group())
		}
		g := &reply.Found[at]
		g.Partitions, g.Terms = append(g.Partitions, p), append(g.Terms, term)
	}
	for _, p := range req.Partitions {
		a, term, ok := k.answerLocked(v, req, p)
		if ok {
			add(a, p, term)
		}
		if !ok || a.state == ClaimGone && !v.lives(a.node) {
			if ended, at, found := k.departed.owner(v, k.id, p); found && at > term {
				add(ended, p, at)
			}
		}
	}
	h.pokeLocked()
	return reply, nil
}

// group returns a group for the answer, still without partitions.
func (a claimAnswer) group() ClaimGroup {
	owed := strings.Split(strings.TrimSuffix(a.owed, "\n"), "\n")
	if a.owed == "" {
		owed = nil
	}
	return ClaimGroup{State: a.state, Node: a.node.name, Boot: a.node.boot, Fate: a.fate, Taken: a.taken, Coming: a.coming, Owed: owed}
}

// answerLocked answers about one partition. ok is false if this node knows nothing of it. The
// caller holds chain.mu.
func (k *keyspace) answerLocked(v *view, req *ClaimRequest, p uint32) (a claimAnswer, term uint64, ok bool) {
	h, asker := &k.chain, process{req.Node, req.Boot}
	rec, known := h.records[p]
	owned := v.joined && k.tableIn(v).Owner(p) == k.cfg.Name
	isMember := v.lives(asker)
	switch {
	case v.joined && h.comingLocked(p) && !k.cfg.Sim.Hooks.Planted().EagerClaim: // there is nothing to pass on yet
		return claimAnswer{state: ClaimBusy, node: h.self, coming: true}, max(rec.term, rec.toTerm), true
	case !req.Final && (owned || h.hasLocked(p) || known && !isMember), h.asking.contains(p):
		return claimAnswer{state: ClaimBusy, node: h.self}, max(rec.term, rec.toTerm), true
	case !known:
		return a, 0, false
	case rec.to == asker && rec.taken: // the asker knows better what became of it
		return a, 0, false
	case rec.to != (process{}) && rec.to != asker && (rec.taken || !req.Final && v.lives(rec.to)):
		a = claimAnswer{state: ClaimGone, node: rec.to, fate: FateMoved, taken: rec.taken}
		if fate, heard := k.departed.end(v, rec.to); heard || !rec.early {
			a.fate = fate
		}
		return a, rec.toTerm, true
	}
	a = claimAnswer{state: ClaimHere, node: h.self, fate: FateMoved}
	if !rec.told { // the state never got here
		a.node, a.fate = rec.from, k.departed.since(v, rec.from, rec.fate)
		for _, name := range rec.creditors() {
			a.owed += name + "\n"
		}
	}
	if !req.Take || !isMember {
		return a, rec.term, true
	}
	rec.to, rec.toTerm, rec.taken, rec.early = asker, nextTerm(rec.term), false, false
	h.records[p] = rec
	return a, rec.toTerm, true
}

// taken records that another node has partitions and has run its hooks for them. This node passed
// them on to it, or is a witness of the handover. early means that this node has not heard of the
// other one as a member yet. taken returns the partitions whose state was here last.
func (c *chain) taken(table *router.Table, by process, early bool, partitions []uint32, terms []uint64) (had []uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.records == nil {
		return nil
	}
	for i, p := range partitions {
		r, known := c.records[p]
		switch {
		case p >= table.Params().Partitions || terms[i] <= max(r.term, r.toTerm):
			continue
		case known && r.to == (process{}) && (r.told || table.Owner(p) == c.self.name):
			continue // this node has it
		}
		if r.told && !r.taken {
			had = append(had, p)
		}
		r.to, r.toTerm, r.taken, r.early = by, terms[i], true, early
		c.records[p] = r
	}
	c.pokeLocked()
	return had
}

// lives reports whether exactly this process, by name and boot id, is a live member of v.
func (v *view) lives(p process) bool {
	m, ok := v.members.Find(p.name)
	return ok && m.Boot == p.boot
}
