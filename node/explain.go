package node

import (
	"bytes"
	"context"
	"time"

	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// These methods explain where keys go.
var (
	// Explain returns how a node sees one key.
	Explain = rpc.NewMethod[ExplainRequest, ExplainReply]("mesh.Explain", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Ring returns how a node's table divides the keys, and the latest changes of the table.
	Ring = rpc.NewMethod[RingRequest, RingReply]("mesh.Ring", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Metrics returns everything that a node counts and times, in the text format of Prometheus.
	Metrics = rpc.NewMethod[MetricsRequest, MetricsReply]("mesh.Metrics", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
)

type (
	// ExplainRequest names a key, and the service whose owners are meant. An empty Service stands
	// for the mesh itself, whose keys belong to all members.
	ExplainRequest struct {
		Key     string `json:"key"`
		Service string `json:"service,omitempty"`
	}
	// ExplainReply is one node's view of the key.
	ExplainReply struct {
		Node        string      `json:"node"`
		Ready       bool        `json:"ready"`
		Why         string      `json:"why,omitempty"` // what it waits for, if not ready
		Key         string      `json:"key"`
		Partition   uint32      `json:"partition"`
		Owners      []OwnerInfo `json:"owners"` // the first is the owner; the others would take over in this order
		Held        bool        `json:"held"`   // this node owns the key and does not serve it yet
		Fingerprint string      `json:"fingerprint"`
		// MembersDigest is the same as in PingReply. Members that are ready agree if they have the
		// same digest and the same fingerprint.
		MembersDigest string `json:"members_digest"`
		Members       int    `json:"members"` // live members
		InTable       int    `json:"in_table"`
		Partitions    uint32 `json:"partitions"`
		Slack         int    `json:"slack_permille"`
		// LastChange is the latest change of the table, AgeSeconds ago. Nil: there was none.
		LastChange *TableChange `json:"last_change,omitempty"`
		AgeSeconds float64      `json:"age_s"`
	}
	// OwnerInfo is an owner as the asked node knows it.
	OwnerInfo struct {
		Name   string `json:"name"`
		Zone   string `json:"zone,omitempty"`
		Passed bool   `json:"passed,omitempty"` // calls go past it now: it could not be reached
	}
	// RingRequest names a service. An empty one stands for the mesh itself.
	RingRequest struct {
		Service string `json:"service,omitempty"`
	}
	// RingReply describes a node's table.
	RingReply struct {
		Node        string      `json:"node"`
		Fingerprint string      `json:"fingerprint"`
		Partitions  uint32      `json:"partitions"`
		Slack       int         `json:"slack_permille"`
		Spread      float64     `json:"spread"` // largest load of all: 1 is perfect balance
		Bytes       int         `json:"bytes"`  // memory that the table takes
		Shares      []ShareInfo `json:"shares"` // by name
		// Changes are the latest, the last one last. There are none of a service that the asked
		// node does not serve.
		Changes []TableChange `json:"changes"`
		// Waiting is the state that the asked node has yet to send or receive: that of all services
		// if none was named.
		Waiting []HandoffWait `json:"waiting,omitempty"`
	}
	// ShareInfo is the share of one member.
	ShareInfo struct {
		Name       string  `json:"name"`
		Zone       string  `json:"zone"`
		Weight     float64 `json:"weight"`
		Partitions int     `json:"partitions"`
		Capacity   int     `json:"capacity"`
		Fraction   float64 `json:"fraction"` // of all partitions
		Load       float64 `json:"load"`     // relative to the fair share
	}
	// MetricsRequest is empty.
	MetricsRequest struct{}
	// MetricsReply holds the text.
	MetricsReply struct {
		Text string `json:"text"`
	}
)

func (n *Node) registerExplaining() {
	Explain.Handle(n, n.explain)
	Ring.Handle(n, n.ring)
	Metrics.Handle(n, func(context.Context, *MetricsRequest) (*MetricsReply, error) {
		var text bytes.Buffer
		if err := n.WriteMetrics(&text); err != nil {
			return nil, err
		}
		return &MetricsReply{Text: text.String()}, nil
	})
}

func (n *Node) explain(_ context.Context, req *ExplainRequest) (*ExplainReply, error) {
	v := n.routing.view.Load()
	service, place, err := v.named(req.Service)
	if err != nil {
		return nil, err
	}
	table := place.table
	params := table.Params()
	reply := &ExplainReply{
		Node: n.cfg.Name, Key: req.Key, Partition: table.Partition(req.Key),
		Fingerprint: table.Fingerprint().String(), MembersDigest: router.Fingerprint(v.members.Digest).String(),
		Members: len(v.members.Members), InTable: table.Len(),
		Partitions: params.Partitions, Slack: params.SlackPermille, Owners: []OwnerInfo{},
	}
	reply.Ready, reply.Why = n.routing.readyBy(v)
	now := n.since()
	for _, name := range table.Owners(reply.Partition, maxOwners, nil) {
		m, _ := table.Member(name)
		p := v.peers[name]
		reply.Owners = append(reply.Owners, OwnerInfo{Name: name, Zone: m.Zone, Passed: p != nil && p.link.passed(now)})
	}
	if h := n.routing.handoffOf(service); h != nil && table.Owner(reply.Partition) == n.cfg.Name {
		reply.Held = !h.Gate().IsOpen(reply.Partition)
	}
	if history := n.historyOf(service); len(history) > 0 {
		last := history[len(history)-1]
		reply.LastChange, reply.AgeSeconds = &last, time.Since(last.At).Seconds()
	}
	return reply, nil
}

func (n *Node) ring(_ context.Context, req *RingRequest) (*RingReply, error) {
	service, place, err := n.routing.view.Load().named(req.Service)
	if err != nil {
		return nil, err
	}
	table := place.table
	params := table.Params()
	reply := &RingReply{
		Node: n.cfg.Name, Fingerprint: table.Fingerprint().String(), Partitions: params.Partitions,
		Slack: params.SlackPermille, Spread: table.Spread(), Bytes: table.Memory(),
		Shares: make([]ShareInfo, 0, table.Len()), Changes: n.historyOf(service),
		Waiting: n.routing.handoffWaits(service),
	}
	for _, s := range table.Shares() {
		reply.Shares = append(reply.Shares, shareInfo(&s))
	}
	return reply, nil
}

func shareInfo(s *router.Share) ShareInfo {
	return ShareInfo{
		Name: s.Name, Zone: s.Zone, Weight: s.Weight, Partitions: s.Partitions, Capacity: s.Capacity,
		Fraction: s.Fraction, Load: s.Load,
	}
}
