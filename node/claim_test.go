package node

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// claimants are nodes without a network. They answer each other's claims by plain function calls.
// So a test decides which of them knows what when a question arrives.
type claimants struct {
	t     *testing.T
	nodes map[string]*claimant
}

// claimant is one node. It calls the others itself, as an rpc.Caller.
type claimant struct {
	*keyspace
	all   *claimants
	hook  *ownershipHook
	gains []Gain
	// answered is called after a node has answered this one, and before this one hears it.
	answered func(by string, reply *ClaimReply)
}

func newClaimants(t *testing.T, names ...string) *claimants {
	c := &claimants{t: t, nodes: make(map[string]*claimant)}
	for _, name := range names {
		n := &claimant{all: c, answered: func(string, *ClaimReply) {}}
		r, err := newRouting(newBase(Config{Name: name, Table: router.Params{Partitions: 1 << 4}}), n)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.cancel)
		n.keyspace = r.spaceLocked(meshName)
		n.hook = &ownershipHook{keyspace: n.keyspace, fn: func(c OwnershipChange) { n.gains = append(n.gains, c.Gained...) }}
		n.chain.join(r.view.Load().table, false)
		n.chain.setHooks([]*ownershipHook{n.hook})
		c.nodes[name] = n
	}
	return c
}

// Open implements rpc.StreamCaller.
func (n *claimant) Open(context.Context, *rpc.Call) error { return errStranger }

// Invoke asks another node.
func (n *claimant) Invoke(ctx context.Context, call *rpc.Call) error {
	ctx, _ = rpc.WithInfo(ctx, rpc.Info{Peer: n.cfg.Name, Caller: n.identity()})
	reply, err := n.all.nodes[call.Dest.Peer].routing.claim(ctx, call.Req.(*ClaimRequest))
	if err == nil {
		n.answered(call.Dest.Peer, reply)
	}
	call.Reply = reply
	return err
}

// Targets is not used by claims.
func (n *claimant) Targets(context.Context, rpc.Dest) ([]string, error) { return nil, nil }

// sees gives the node a view in which all claimants but the unheard one are members, and these own
// the partitions.
func (n *claimant) sees(unheard string, owners ...string) *view {
	n.all.t.Helper()
	list := make([]router.Member, len(owners))
	for i, name := range owners {
		list[i].Name = name
	}
	table, err := router.New(list, n.cfg.Table)
	if err != nil {
		n.all.t.Fatal(err)
	}
	v := &view{placements: placements{placement: &placement{table: table}}, members: &membership.Snapshot{}, peers: make(map[string]*peer), joined: true, changed: make(chan struct{})}
	for _, name := range slices.Sorted(maps.Keys(n.all.nodes)) {
		if name == unheard {
			continue
		}
		boot := n.all.nodes[name].boot
		v.members.Members = append(v.members.Members, membership.Member{Name: name, Boot: boot, State: membership.StateServing})
		if name != n.cfg.Name {
			v.peers[name] = &peer{boot: boot, proof: proven}
		}
	}
	close(n.view.Swap(v).changed)
	return v
}

// passedOn makes the node remember that it passed a partition on, or heard who has it.
func (n *claimant) passedOn(p uint32, to process, term uint64) {
	n.chain.accept(p, record{to: to, toTerm: term, taken: true})
}

// A node claims a partition whose last holder has crashed. Another node claims it as well, by an
// older table, and has it for a moment. That one may have served the partition long ago, so the
// term that it answers with is older than the end of the crashed holder. The first node still has
// to wait for it: what the other one had in between would be lost.
func TestClaimsWaitForOneWhoClaimsAsWell(t *testing.T) {
	t.Parallel()
	c := newClaimants(t, "a", "b")
	a, b := c.nodes["a"], c.nodes["b"]
	early, crashed := process{"early", 1}, process{"late", 2}
	before, after := a.sees("", "a"), b.sees("", "a")
	table, err := router.New([]router.Member{{Name: "a"}, {Name: "b"}}, a.cfg.Table)
	if err != nil {
		t.Fatal(err)
	}
	p := table.Owned("b")[0]
	a.passedOn(p, early, 10)
	b.passedOn(p, crashed, 20)

	// a asks b, which does not own the partition yet. Before a hears the answer, b gets the next
	// table and asks a.
	refused := make(chan struct{})
	var once, begin sync.Once
	b.answered = func(string, *ClaimReply) { once.Do(func() { close(refused) }) }
	done := make(chan struct{})
	a.answered = func(string, *ClaimReply) {
		begin.Do(func() {
			after = b.sees("", "a", "b")
			go func() {
				defer close(done)
				b.hook.gain(after, []uint32{p})
			}()
			await(t, "a's answer to b", refused)
		})
	}
	a.hook.gain(before, []uint32{p})
	if len(a.gains) != 1 || a.gains[0] != (Gain{p, crashed.name, FateCrashed}) {
		t.Fatalf("a gains %+v", a.gains)
	}
	a.hook.lose(a.sees("", "a", "b"), router.Moves{{Partition: p, From: "a", To: "b"}})
	await(t, "b's gain", done)
	if len(b.gains) != 1 || b.gains[0] != (Gain{p, "a", FateMoved}) {
		t.Errorf("b gains %+v, but a had it last", b.gains)
	}
}

// A node that has just joined takes a partition over, and tells the next owners. One of them has
// not heard of the new node yet, and owns the partition by its own table. It waits for the news
// instead of taking the new node for a crashed one.
func TestClaimsWaitForNewsOfTheHolder(t *testing.T) {
	t.Parallel()
	c := newClaimants(t, "a", "b", "new")
	a, b, joined := c.nodes["a"], c.nodes["b"], c.nodes["new"]
	table := joined.sees("", "a", "b", "new").table
	p := table.Owned("new")[0]
	a.sees("new", "gone")
	b.sees("new", "gone")
	joined.hook.gain(joined.view.Load(), []uint32{p})
	if len(joined.gains) != 1 || joined.gains[0] != (Gain{Partition: p}) {
		t.Fatalf("the new node gains %+v", joined.gains)
	}
	v := a.sees("new", "a")
	var questions atomic.Int64
	a.answered = func(string, *ClaimReply) {
		if questions.Add(1) == 3 { // the news arrives
			a.sees("", "a", "b", "new")
		}
	}
	a.hook.gain(v, []uint32{p})
	if len(a.gains) != 0 {
		t.Errorf("a gains %+v, but the new node has it", a.gains)
	}
}
