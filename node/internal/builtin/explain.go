package builtin

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/node/internal/routing"
)

func (s *service) explain(_ context.Context, req *adminrpc.ExplainRequest) (*adminrpc.ExplainReply, error) {
	v := s.Router.View()
	service, placement, err := v.Named(req.Service)
	if err != nil {
		return nil, err
	}
	table := placement.Table
	params := table.Params()
	reply := &adminrpc.ExplainReply{
		Node: s.Name, Key: req.Key, Partition: table.Partition(req.Key),
		Fingerprint: table.Fingerprint().String(), MembersDigest: v.Digest().String(),
		Members: len(v.Members.Members), InTable: table.Len(),
		Partitions: params.Partitions, Slack: params.SlackPermille, Owners: []adminrpc.OwnerInfo{},
	}
	reply.Ready, reply.Why = s.Router.Readiness(v)
	for _, name := range table.Owners(reply.Partition, routing.MaxOwners, nil) {
		m, _ := table.Member(name)
		p := v.Peers[name]
		reply.Owners = append(reply.Owners, adminrpc.OwnerInfo{Name: name, Zone: m.Zone, Passed: p != nil && s.Router.Links.Bypasses(p)})
	}
	if h := s.Handoffs.Of(service); h != nil && table.Owner(reply.Partition) == s.Name {
		reply.Held = !h.Gate().IsOpen(reply.Partition)
	}
	if history := s.historyOf(service); len(history) > 0 {
		last := history[len(history)-1]
		reply.LastChange, reply.AgeSeconds = &last, time.Since(last.At).Seconds()
	}
	return reply, nil
}

func (s *service) ring(_ context.Context, req *adminrpc.RingRequest) (*adminrpc.RingReply, error) {
	service, placement, err := s.Router.View().Named(req.Service)
	if err != nil {
		return nil, err
	}
	table := placement.Table
	params := table.Params()
	reply := &adminrpc.RingReply{
		Node: s.Name, Fingerprint: table.Fingerprint().String(), Partitions: params.Partitions,
		Slack: params.SlackPermille, Spread: table.Spread(), Bytes: table.Memory(),
		Shares: make([]adminrpc.ShareInfo, 0, table.Len()), Changes: s.historyOf(service),
		Waiting: s.Handoffs.Waits(func(id uint64) bool { return id == service || service == routing.MeshService() }),
	}
	for _, share := range table.Shares() {
		reply.Shares = append(reply.Shares, adminrpc.ShareInfo{
			Name: share.Name, Zone: share.Zone, Weight: share.Weight, Partitions: share.Partitions, Capacity: share.Capacity,
			Fraction: share.Fraction, Load: share.Load,
		})
	}
	return reply, nil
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
