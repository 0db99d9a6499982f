package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/monitor"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/node/admin"
)

func (s *Store) serveStatus(ctx context.Context, _ *struct{}) (*admin.StoreStatusReply, error) {
	v := s.surveyAll(ctx)
	reply := &admin.StoreStatusReply{Term: v.route.Term, Replicas: cmp.Or(v.replicas(), s.cfg.Replicas), Nodes: []admin.StoreNode{}}
	if v.route.Store != 0 {
		reply.ID = fmt.Sprintf("%016x", v.route.Store)
	}
	if leader := v.leader(); leader != nil {
		reply.Leader = v.route.Leader
		reply.Problem = leader.Refusal
	} else if err := v.outage(); err != nil {
		reply.Problem = err.Error()
	} else {
		reply.Problem = "no leader is reachable; the voters may be electing one"
	}
	reply.Problem = cmp.Or(v.describeSplitBrain(), reply.Problem)
	if reply.Problem != "" {
		reply.Cause = v.cause()
	}
	for _, m := range v.config.Members {
		n := v.describeReplica(m)
		if reply.Nodes = append(reply.Nodes, n); n.Problem != "" && m.Votes() {
			text := fmt.Sprintf("the copy on %s is at risk: %s", n.Node, n.Problem)
			reply.Warnings = append(reply.Warnings, admin.Warning{Type: v.riskOf(m), Node: n.Node, Text: text})
		}
		if n.ScrubAge > 2*s.scrubInterval.Seconds() {
			text := fmt.Sprintf("the copy on %s has not been verified for %.0f hours", n.Node, n.ScrubAge/time.Hour.Seconds())
			reply.Warnings = append(reply.Warnings, admin.Warning{Type: admin.ScrubOverdue, Node: n.Node, Text: text})
		}
	}
	if voters := v.config.Voters(); reply.Problem == "" && voters < reply.Replicas {
		text := fmt.Sprintf("the store has %d of %d voters; start more nodes with a data directory", voters, reply.Replicas)
		reply.Warnings = append(reply.Warnings, admin.Warning{Type: admin.VotersMissing, Text: text})
	}
	slices.SortStableFunc(reply.Nodes, func(a, b admin.StoreNode) int { return cmp.Compare(a.Node, b.Node) })
	reply.Tolerates = v.config.Slack(func(m roster.Member) bool { return v.describeReplica(m).Healthy })
	for _, name := range v.nodes(func(r *report) bool { return r.Condition != "" }) {
		if slices.ContainsFunc(v.config.Members, func(m roster.Member) bool { return m.Node == name }) {
			continue
		}
		r := v.reports[name]
		spare := admin.StoreNode{Node: name, Zone: r.Zone, Role: "spare", Healthy: r.Next != 0, Problem: r.Problem}
		if r.Route.Store != 0 && r.Route.Store != v.route.Store {
			spare.Healthy = false
			spare.Problem = fmt.Sprintf("it belongs to another store, %016x", r.Route.Store)
		} else if r.Conflicts {
			spare.Problem = "it holds the history from before the recovery"
		}
		reply.Nodes = append(reply.Nodes, spare)
	}
	if v.leader() != nil {
		reply.Warnings = append(reply.Warnings, s.savedWarnings(ctx)...)
	}
	monitor.Describe(ctx, s.node, s.storage, s, reply, time.Time{})
	return reply, nil
}

// cause returns why the store rejects writes.
func (v *survey) cause() admin.WarningType {
	switch leader := v.leader(); {
	case v.describeSplitBrain() != "":
		return admin.TwoHistories
	case v.any(func(r *report) bool { return r.Condition == salvaging }):
		return admin.Salvaged
	case v.needsSalvage():
		return admin.NoWholeCopy
	case leader != nil && leader.Status.Full, errors.Is(v.outage(), store.ErrFull):
		return admin.DiskFull
	case leader != nil:
		return admin.VotersMissing
	case v.route.Store == 0:
		return admin.NotInitialized
	case v.outage() == nil: // an election
		return ""
	}
	return admin.MajorityLost
}

// riskOf returns the cause of a voter's problem.
func (v *survey) riskOf(m roster.Member) admin.WarningType {
	switch r := v.reports[m.Node]; {
	case r != nil && r.Condition == salvaging:
		return admin.Salvaged
	case r.isDamaged() && v.needsSalvage():
		return admin.NoWholeCopy
	case r.isDamaged() && v.outage() != nil:
		return admin.MajorityLost
	case r.isDamaged():
		return admin.ReplicaDamaged
	case r != nil && r.Full, r.runs(m.ID) && r.Status.LowSpace:
		return admin.DiskFull
	}
	return admin.ReplicaAtRisk
}

func (v *survey) describeReplica(m roster.Member) admin.StoreNode {
	n := admin.StoreNode{Node: m.Node, Zone: m.Zone, Replica: fmt.Sprintf("%016x", m.ID), Role: "learner"}
	if m.Votes() {
		n.Role = "voter"
	}
	r := v.reports[m.Node]
	if r.runs(m.ID) {
		n.Healthy = true
		n.Zone = r.Zone
		n.Bytes = r.Status.Bytes
		n.Free = r.Status.Free
		n.ScrubAge = r.Status.ScrubAge.Seconds()
		for _, other := range v.reports {
			if other.Status != nil && other.Status.Group == r.Status.Group && other.Status.Last > r.Status.Last {
				n.Lag = max(n.Lag, other.Status.Last-r.Status.Last)
			}
		}
	}
	if leader := v.leader(); leader != nil {
		progress := leader.Status.Progress[m.ID]
		n.Healthy = progress.CaughtUp && (n.Healthy || slices.Contains(v.slow, m.Node)) // It may be slow only for this node.
		n.Lag = progress.Lag
		if m.ID == leader.Status.ID {
			n.Role = "leader"
		}
	} else if !m.Votes() {
		n.Healthy = false
	}
	switch {
	case r.runs(m.ID) && r.Leaving:
		n.Healthy = false
		n.Problem = "shutting down"
	case r.runs(m.ID) && r.Status.Deleted:
		n.Healthy = false
		n.Problem = "its files were deleted; it is writing them again"
	case r.runs(m.ID) && r.isDamaged():
		n.Damaged = true
		n.Problem = r.Status.Damage
	case n.Healthy && r.runs(m.ID) && r.Status.LowSpace:
		n.Problem = "its disk is nearly full"
	case n.Healthy:
	case !v.isUp(m):
		n.Problem = v.whyDown(m)
	case r.Condition == opening:
		n.Problem = "opening its copy"
	case v.leader() == nil:
		n.Problem = "waiting for a leader"
	default:
		n.Problem = "catching up"
	}
	return n
}
