package scenario

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/rpc"
)

// blockedAfter is how long TCP must have been blocked, with both processes running, before the
// members must report it.
const blockedAfter = 10 * time.Second

// checkBlocked runs before the end of a fault that blocks TCP between its nodes and others. It
// checks that both sides report it.
func (r *run) checkBlocked(ctx context.Context, a *act, others []int) {
	if a.do != "link" || !a.fault.Link.NoTCP || ctx.Err() != nil || a.until-a.at < blockedAfter {
		return
	}
	for _, i := range a.nodes {
		r.checkBlockedOf(ctx, i, others)
	}
	for _, i := range others {
		r.checkBlockedOf(ctx, i, a.nodes)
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
		r.check.check(InvBlocked, m.Reach == admin.ReachUDP || m.Reach == admin.ReachNone,
			"%s says %q of %s, to which TCP is blocked", n.Name(), m.Reach, m.Name)
	}
}

// checkHeal checks the time since the end of a link fault. It is called when all nodes agree for
// the first time after that, and at each sample before.
func (r *run) checkHeal(took time.Duration, agreed bool) {
	most := r.scenario.Expect.Heal.D()
	if most == 0 || !r.truth.healed() || !agreed && took <= most {
		return
	}
	what := "all agreed"
	if !agreed {
		what = "they still disagreed"
	}
	r.check.check(InvExpect, took <= most, "heal: %s after %.2f s; want at most %v", what, took.Seconds(), most)
}

// graves checks that a member that has left does not become an owner again once no table has it.
// Another process may take over its name. The check skips processes that were down or halted: they
// go on listing the member until they hear that it left. So may one that is cut off.
func (s *sampler) graves(now time.Time) {
	left := s.run.truth.haveLeft()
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
			ready, since := s.run.cluster.Member(i).Ready()
			witnessed = witnessed || ready && since.Before(l.since)
			m, listed := n.Members().Find(name)
			if successor := listed && m.Boot != l.boot; !n.Table().Has(name) || successor {
				s.dropped[[2]int{i, l.index}] = l.since
				continue
			}
			inTable = true
			if s.dropped[[2]int{i, l.index}].Equal(l.since) || !s.run.truth.hit(i, grace, now) {
				blamed = n.Name()
			}
		}
		switch {
		case !witnessed: // all who heard it leave have ended, so perhaps nobody knows
		case !inTable:
			s.buried[l.index] = l.since
			s.run.check.looked(InvGrave)
		case blamed != "" && s.buried[l.index].Equal(l.since):
			s.run.check.broke(InvGrave, "%s, which left %v ago, is an owner by the table of %s", name, now.Sub(l.since).Round(time.Millisecond), blamed)
		}
	}
}
