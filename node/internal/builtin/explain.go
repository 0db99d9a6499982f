package builtin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport/wire"
)

func (s *service) explain(_ context.Context, req *adminrpc.ExplainRequest) (*adminrpc.ExplainReply, error) {
	v := s.Router.View()
	service, named, err := v.Named(req.Service)
	if err != nil {
		return nil, err
	}
	table := named.Table
	params := table.Params()
	reply := &adminrpc.ExplainReply{
		Node: s.Name, Key: req.Key, Partition: table.Partition(req.Key),
		Fingerprint: table.Fingerprint().String(), MembersDigest: v.Digest().String(),
		Members: len(v.Members.Members), InTable: table.Len(),
		Partitions: params.Partitions, Slack: params.SlackPermille, Owners: []adminrpc.OwnerInfo{},
	}
	reply.Ready, reply.Why = s.Router.Readiness(v)
	reply.Placement = explainPlacement(v, service, table, reply.Partition)
	for _, name := range table.Owners(reply.Partition, routing.MaxOwners, nil) {
		m, _ := table.Member(name)
		p := v.Peers[name]
		reply.Owners = append(reply.Owners, adminrpc.OwnerInfo{Name: name, Zone: m.Zone, Passed: p != nil && s.Router.Links.IsDown(p)})
	}
	if h := s.Handoffs.Of(service); h != nil && table.Owner(reply.Partition) == s.Name {
		reply.Held = !h.Gate().IsOpen(reply.Partition)
	}
	if history := s.historyOf(service); len(history) > 0 {
		last := history[len(history)-1]
		reply.LastChange = &last
		reply.AgeSeconds = time.Since(last.At).Seconds()
	}
	return reply, nil
}

func (s *service) ring(ctx context.Context, req *adminrpc.RingRequest) (*adminrpc.RingReply, error) {
	v := s.Router.View()
	service, named, err := v.Named(req.Service)
	if err != nil {
		return nil, err
	}
	table := named.Table
	params := table.Params()
	reply := &adminrpc.RingReply{
		Node: s.Name, Fingerprint: table.Fingerprint().String(), Partitions: params.Partitions,
		Slack: params.SlackPermille, Spread: table.Spread(), Bytes: table.Memory(),
		Shares: make([]adminrpc.ShareInfo, 0, table.Len()), Changes: s.historyOf(service),
		Waiting: s.Handoffs.Waits(func(id uint64) bool { return id == service || service == routing.MeshService() }),
		Plan:    v.Records.Get(placement.KindPlan, service).Plan, Rollout: v.Records.Get(placement.KindRollout, service).Rollout,
		Adjusted: adjusted(v, service),
	}
	s.redactWaits(ctx, reply.Waiting)
	canaries, _ := v.Canaries(service)
	for _, share := range table.Shares() {
		reply.Shares = append(reply.Shares, adminrpc.ShareInfo{
			Name: share.Name, Zone: share.Zone, Weight: share.Weight, Partitions: share.Partitions, Capacity: share.Capacity,
			Fraction: share.Fraction, Load: share.Load, Canary: slices.Contains(canaries, share.Name),
		})
	}
	return reply, nil
}

// adjusted returns the services that have a plan or a rollout, if the cluster-wide table was asked for.
func adjusted(v *routing.View, asked uint64) (names []string) {
	for _, r := range v.Records.All() {
		if asked == routing.MeshService() && (len(r.Plan.Overrides)+len(r.Plan.Weights) > 0 || r.Rollout.Version != "") {
			names = append(names, r.Service)
		}
	}
	return slices.Compact(names)
}

// explainPlacement says why a partition's owner may differ from the one that hashing chose.
func explainPlacement(v *routing.View, service uint64, table *router.Table, partition uint32) (lines []string) {
	owner := table.Owner(partition)
	plan := v.Records.Get(placement.KindPlan, service).Plan
	for _, name := range adjusted(v, service) {
		if other := v.Announced(wire.ServiceID(name)).Owner(partition); other != owner && other != "" {
			lines = append(lines, fmt.Sprintf("in the service %s, which has a plan or a rollout, the owner is %s", name, other))
		}
	}
	canaries, percent := v.Canaries(service)
	if version := v.Records.Get(placement.KindRollout, service).Rollout.Version; version != "" {
		has := "another"
		if slices.Contains(canaries, owner) {
			has = "that"
		}
		lines = append(lines, fmt.Sprintf("a rollout gives %d%% of the keys to version %q, and the owner has %s version", percent, version, has))
	}
	if o := plan.Override(partition); o.Member == owner && owner != "" {
		return append(lines, fmt.Sprintf("balancing placed the partition on %s: %s", owner, o.Why()))
	}
	if len(plan.Weights) > 0 {
		if home := table.WithPlan(router.Plan{Canaries: canaries, Percent: percent}).Owner(partition); home != owner {
			lines = append(lines, fmt.Sprintf("balancing took the partition from %s, by lowering its weight to %d%%", home, plan.Weights[home]))
		}
	}
	return lines
}

// historyOf returns the recent changes of one service's table. The result is empty for a service
// that this node does not serve.
func (s *service) historyOf(service uint64) (changes []adminrpc.TableChange) {
	names := append(s.Announcer.Services(), routing.MeshName)
	at := slices.IndexFunc(names, func(name string) bool { return wire.ServiceID(name) == service })
	if at < 0 {
		return []adminrpc.TableChange{}
	}
	return slices.DeleteFunc(s.Router.Journal.History(), func(c adminrpc.TableChange) bool {
		return c.Services != nil && !slices.Contains(c.Services, names[at])
	})
}
