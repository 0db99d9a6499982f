package runner

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/scenario"
)

// blockedAfter is how long TCP must have been blocked, with both processes running, before the
// members must report it.
const blockedAfter = 10 * time.Second

// checkBlocked runs just before a fault is reverted. If it blocked TCP for at least blockedAfter,
// ev.Nodes and others must report each other as unreachable by TCP, except halted or suspect nodes.
func (r *run) checkBlocked(ctx context.Context, ev *scenario.Event, others []int) {
	if ev.Do != "link" || !ev.Fault.Link.NoTCP || ctx.Err() != nil || ev.Until-ev.At < blockedAfter {
		return
	}
	for _, i := range ev.Nodes {
		r.checkBlockedOf(ctx, i, others)
	}
	for _, i := range others {
		r.checkBlockedOf(ctx, i, ev.Nodes)
	}
}

func (r *run) checkBlockedOf(ctx context.Context, i int, others []int) {
	n := r.cluster.Node(i)
	halted := func(i int) bool { return r.truth.stopped(i, blockedAfter, time.Now()) }
	if n == nil || halted(i) {
		return
	}
	reply, err := admin.Members.Call(ctx, n, &admin.MembersRequest{Check: true}, rpc.Peer(n.Name()))
	if err != nil {
		return
	}
	for _, m := range reply.Members {
		is := func(j int) bool { return j != i && r.cluster.Member(j).Name == m.Name }
		j := slices.IndexFunc(others, is)
		if j < 0 || m.State != "alive" || halted(others[j]) || halted(i) {
			continue
		}
		r.check.check(invBlocked, m.Reach == admin.ReachUDP || m.Reach == admin.ReachNone,
			"%s says %q of %s, to which TCP is blocked", n.Name(), m.Reach, m.Name)
	}
}

// checkHeal checks Expect.Heal if the last change reverted a link fault, took ago. It is called for
// each sample up to and including the first in which the nodes have converged (agreed).
func (r *run) checkHeal(took time.Duration, agreed bool) {
	limit := r.scenario.Expect.Heal.D()
	if limit == 0 || !r.truth.healed() || !agreed && took <= limit {
		return
	}
	what := "all agreed"
	if !agreed {
		what = "they still disagreed"
	}
	r.check.check(invExpect, took <= limit, "heal: %s after %.2f s; want at most %v", what, took.Seconds(), limit)
}

// checkNoResurrection checks that a member that left gracefully and was removed from all tables
// does not reappear in one. A new process may reuse its name. Nodes that a recent fault affected
// are exempt until they first drop the member, as they may have missed it.
func (s *sampler) checkNoResurrection(now time.Time) {
	left := s.run.truth.departed()
	if len(left) == 0 {
		return
	}
	grace := s.run.scenario.Profile.DetectionTime(s.run.cluster.Len())
	for _, l := range left {
		name, blamed, inTable, witnessed := s.run.cluster.Member(l.index).Name, "", false, false
		for i := range s.run.cluster.Len() {
			n := s.run.cluster.Node(i)
			if n == nil || s.run.cluster.Member(i).Paused() || s.run.truth.stopped(i, grace, now) {
				continue
			}
			ready, since := s.run.control.Ready(i)
			witnessed = witnessed || ready && since.Before(l.since)
			m, listed := n.Members().Find(name)
			if successor := listed && m.Boot != l.boot; !n.Table().Has(name) || successor {
				s.dropped[[2]int{i, l.index}] = l.since
				continue
			}
			inTable = true
			if s.dropped[[2]int{i, l.index}].Equal(l.since) || !s.run.truth.affected(i, grace, now) {
				blamed = n.Name()
			}
		}
		switch {
		case !witnessed: // every node that saw the leave has exited since
		case !inTable:
			s.removed[l.index] = l.since
			s.run.check.pass(invNoResurrection)
		case blamed != "" && s.removed[l.index].Equal(l.since):
			s.run.check.fail(invNoResurrection, "%s, which left %v ago, is an owner by the table of %s", name, now.Sub(l.since).Round(time.Millisecond), blamed)
		}
	}
}
