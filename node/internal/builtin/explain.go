package builtin

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
)

func (n *service) explain(_ context.Context, req *admin.ExplainRequest) (*admin.ExplainReply, error) {
	v := n.Router.View()
	service, place, err := v.Named(req.Service)
	if err != nil {
		return nil, err
	}
	table := place.Table
	params := table.Params()
	reply := &admin.ExplainReply{
		Node: n.Name, Key: req.Key, Partition: table.Partition(req.Key),
		Fingerprint: table.Fingerprint().String(), MembersDigest: router.Fingerprint(v.Members.Digest).String(),
		Members: len(v.Members.Members), InTable: table.Len(),
		Partitions: params.Partitions, Slack: params.SlackPermille, Owners: []admin.OwnerInfo{},
	}
	reply.Ready, reply.Why = n.Router.Readiness(v)
	for _, name := range table.Owners(reply.Partition, routing.MaxOwners, nil) {
		m, _ := table.Member(name)
		p := v.Peers[name]
		reply.Owners = append(reply.Owners, admin.OwnerInfo{Name: name, Zone: m.Zone, Passed: p != nil && n.Router.Bypasses(p)})
	}
	if h := n.Handoffs.Of(service); h != nil && table.Owner(reply.Partition) == n.Name {
		reply.Held = !h.Gate().IsOpen(reply.Partition)
	}
	if history := n.Router.HistoryOf(service); len(history) > 0 {
		last := history[len(history)-1]
		reply.LastChange, reply.AgeSeconds = &last, time.Since(last.At).Seconds()
	}
	return reply, nil
}

func (n *service) ring(_ context.Context, req *admin.RingRequest) (*admin.RingReply, error) {
	service, place, err := n.Router.View().Named(req.Service)
	if err != nil {
		return nil, err
	}
	table := place.Table
	params := table.Params()
	reply := &admin.RingReply{
		Node: n.Name, Fingerprint: table.Fingerprint().String(), Partitions: params.Partitions,
		Slack: params.SlackPermille, Spread: table.Spread(), Bytes: table.Memory(),
		Shares: make([]admin.ShareInfo, 0, table.Len()), Changes: n.Router.HistoryOf(service),
		Waiting: n.Handoffs.Waits(func(id uint64) bool { return id == service || service == routing.MeshService() }),
	}
	for _, s := range table.Shares() {
		reply.Shares = append(reply.Shares, shareInfo(&s))
	}
	return reply, nil
}

func shareInfo(s *router.Share) admin.ShareInfo {
	return admin.ShareInfo{
		Name: s.Name, Zone: s.Zone, Weight: s.Weight, Partitions: s.Partitions, Capacity: s.Capacity,
		Fraction: s.Fraction, Load: s.Load,
	}
}
