package node

import (
	"context"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// These are the methods that every node serves. The daemon's commands use them.
var (
	// Ping asks a node for its state. The goroutine that reads the connection answers it, so a live
	// process answers even when it is busy.
	Ping = rpc.NewMethod[PingRequest, PingReply]("mesh.Ping", rpc.Idempotent(), rpc.Inline(), rpc.Requires(rpc.RoleRead))
	// Echo returns the data that it gets, and the name of the node that answered. Requests need not
	// be an EchoRequest: any value is returned whole.
	Echo = rpc.NewMethod[EchoRequest, EchoReply]("mesh.Echo", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// echoAny is Echo as nodes serve it.
	echoAny = rpc.NewMethod[any, EchoReply](Echo.Name(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Members lists the members that a node knows, including dead ones.
	Members = rpc.NewMethod[MembersRequest, MembersReply]("mesh.Members", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Owner returns the owners of keys by a node's table.
	Owner = rpc.NewMethod[OwnerRequest, OwnerReply]("mesh.Owner", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Methods lists the methods that a node serves.
	Methods = rpc.NewMethod[MethodsRequest, MethodsReply]("mesh.Methods", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Leave makes a node leave gracefully. It answers before the node leaves.
	Leave = rpc.NewMethod[LeaveRequest, LeaveReply]("mesh.Leave", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
	// Forward makes a node carry a call into the mesh. That call keeps the caller's role.
	Forward = rpc.NewMethod[ForwardRequest, ForwardReply]("mesh.Forward", rpc.Requires(rpc.RoleRead))
	// Statistics returns a node's counters.
	Statistics = rpc.NewMethod[StatisticsRequest, StatisticsReply]("mesh.Stats", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
)

type (
	// PingRequest is empty.
	PingRequest struct{}
	// PingReply is the state of a node.
	PingReply struct {
		Node        string `json:"node"`
		Boot        string `json:"boot"` // boot id of its process, 16 hex digits
		Cluster     string `json:"cluster"`
		Ready       bool   `json:"ready"`
		Why         string `json:"why,omitempty"` // what it waits for, if not ready
		Members     int    `json:"members"`       // live ones
		Owners      int    `json:"owners"`        // members in its table
		Fingerprint string `json:"fingerprint"`   // of its table, 16 hex digits
		// MembersDigest is the digest of the node's snapshot of live members, 16 hex digits. Nodes
		// that are ready and have the same digest and the same fingerprint route to the same
		// processes. The fingerprint alone does not distinguish a restarted member from its former
		// process.
		MembersDigest string `json:"members_digest"`
		// App is nil if the node has no app. Ready does not depend on it; see Node.Readiness.
		App *AppStatus `json:"app,omitempty"`
	}
	// EchoRequest carries any value.
	EchoRequest struct {
		Data any `json:"data"`
	}
	// EchoReply returns it.
	EchoReply struct {
		Node string `json:"node"`
		Data any    `json:"data"`
		// Failover reports whether the node answered in place of the key's owner. See rpc.Info.
		Failover bool `json:"failover,omitempty"`
	}
	// MembersRequest asks for the members.
	MembersRequest struct {
		// Check makes the asked node probe the live members first, 256 at most, as it does before
		// calls go past a silent one. Reach is then known and fresh.
		Check bool `json:"check,omitempty"`
	}
	// MembersReply lists members, sorted by name.
	MembersReply struct {
		Members []MemberInfo `json:"members"`
	}
	// MemberInfo is one member as the asked node knows it.
	MemberInfo struct {
		Name  string `json:"name"`
		Addr  string `json:"addr"`
		State string `json:"state"` // alive, suspect, dead or left
		// Serving is the state that the member announces: joining, serving, draining, standby or
		// observer. It is empty if the member is dead or has left. A member that announces serving
		// but is not proven gets no calls, and Serving is then the same as Identity.
		Serving     string  `json:"serving"`
		Zone        string  `json:"zone"`
		Weight      float64 `json:"weight"`
		Share       float64 `json:"share"` // fraction of all partitions, 0 to 1
		Incarnation uint32  `json:"incarnation"`
		Boot        string  `json:"boot"`  // boot id of its process, 16 hex digits
		AgeSeconds  float64 `json:"age_s"` // since its process started
		// Identity says, with TLS, whether the member has proved its identity to the asked node:
		// proven, pending, refused or expired (its certificate is no longer valid). Only proven
		// members own keys. For the asked node itself it is empty or expired.
		Identity string `json:"identity,omitempty"`
		// Doubt is the reason why the member is not proven.
		Doubt string `json:"doubt,omitempty"`
		// Reach says how the asked node can reach the member: "ok", "tcp only" (its UDP packets do
		// not arrive, so gossip is slow), "udp only" (its calls do not arrive, so others relay
		// them) or "none". It is empty if that is unknown, for members that are not live, and for
		// the node itself.
		Reach string `json:"reach,omitempty"`
		// AppUnhealthy reports whether the member is live and has an unhealthy app. The member's
		// PingReply has the reason.
		AppUnhealthy bool `json:"app_unhealthy,omitempty"`
	}
	// OwnerRequest asks for the owners of keys.
	OwnerRequest struct {
		Keys    []string `json:"keys"`
		N       int      `json:"n"`                 // owners to return for each key; 0: 3
		Service string   `json:"service,omitempty"` // whose keys; empty: those of the mesh itself
	}
	// OwnerReply lists the owners in the order of the keys.
	OwnerReply struct {
		Owners []KeyOwner `json:"owners"`
	}
	// KeyOwner lists the owners of one key.
	KeyOwner struct {
		Key         string   `json:"key"`
		Partition   uint32   `json:"partition"`
		Owners      []string `json:"owners"` // primary first
		Fingerprint string   `json:"fingerprint"`
	}
	// MethodsRequest is empty.
	MethodsRequest struct{}
	// MethodsReply lists methods by name, sorted. "cart.*" stands for all methods of a service.
	MethodsReply struct {
		Node    string   `json:"node"`
		Methods []string `json:"methods"`
	}
	// LeaveRequest is empty.
	LeaveRequest struct{}
	// LeaveReply names the node that leaves.
	LeaveReply struct {
		Node string `json:"node"`
	}
	// StatisticsRequest is empty.
	StatisticsRequest struct{}
	// StatisticsReply holds every counter by name.
	StatisticsReply struct {
		Counters map[string]uint64 `json:"counters"`
	}
)

func (n *Node) registerBuiltins() {
	n.registerExplaining()
	Activity.Handle(n, n.activity)
	Ping.Handle(n, n.ping)
	echoAny.Handle(n, n.echo)
	Members.Handle(n, n.listMembers)
	Owner.Handle(n, n.ownersOfKeys)
	Leave.Handle(n, n.leaveOnRequest)
	Forward.Handle(n, n.forward)
	n.registerHandoff()
	if err := n.Register(&rpc.Handler{Spec: Watch.Spec(), Serve: n.routing.watch}); err != nil {
		panic(err) // as Handle does
	}
	Reach.Handle(n, n.routing.answerReach)
	n.giveTurns()
	Methods.Handle(n, func(context.Context, *MethodsRequest) (*MethodsReply, error) {
		return &MethodsReply{Node: n.cfg.Name, Methods: n.serving.handlers.names()}, nil
	})
	Statistics.Handle(n, func(context.Context, *StatisticsRequest) (*StatisticsReply, error) {
		return &StatisticsReply{Counters: n.Stats()}, nil
	})
}

// bootText returns a boot id as replies have it.
func bootText(boot uint64) string { return fmt.Sprintf("%016x", boot) }

func (n *Node) ping(context.Context, *PingRequest) (*PingReply, error) {
	v := n.routing.view.Load()
	reply := &PingReply{
		Node: n.cfg.Name, Boot: bootText(n.boot), Cluster: n.cfg.Cluster, Members: len(v.members.Members),
		Owners: v.table.Len(), Fingerprint: v.table.Fingerprint().String(),
		MembersDigest: router.Fingerprint(v.members.Digest).String(), App: n.appStatus(),
	}
	reply.Ready, reply.Why = n.routing.readyBy(v)
	return reply, nil
}

func (n *Node) echo(ctx context.Context, req *any) (*EchoReply, error) {
	info, _ := rpc.InfoFrom(ctx)
	data := *req
	if fields, ok := data.(map[string]any); ok && len(fields) == 1 { // an EchoRequest
		if inner, ok := fields["data"]; ok {
			data = inner
		}
	}
	if text, ok := data.(string); ok && !utf8.ValidString(text) { // old clients send bytes as strings
		data = []byte(text)
	}
	return &EchoReply{Node: n.cfg.Name, Data: data, Failover: info.Failover}, nil
}

func (n *Node) listMembers(ctx context.Context, req *MembersRequest) (*MembersReply, error) {
	cluster := n.routing.cluster.Load()
	if cluster == nil {
		return nil, rpc.Errorf(rpc.Unavailable, "node %s was not started", n.cfg.Name)
	}
	known, err := cluster.Members(ctx)
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	shares, v := make(map[string]float64), n.routing.view.Load()
	for _, s := range v.table.Shares() {
		shares[s.Name] = s.Fraction
	}
	reach := n.routing.reach(ctx, v, known, req.Check)
	reply := &MembersReply{Members: make([]MemberInfo, 0, len(known))}
	for _, m := range known {
		one := MemberInfo{
			Name: m.Name, Addr: m.Addr.String(), State: m.Health.String(),
			Zone: m.Zone, Weight: m.Weight, Incarnation: m.Incarnation, Boot: bootText(m.Boot), Reach: reach[m.Name],
			AgeSeconds: time.Since(membership.BootTime(m.Boot)).Seconds(),
		}
		if p := v.peers[m.Name]; p != nil && n.cfg.TLS != nil && p.boot == m.Boot {
			one.Identity, one.Doubt = p.proof.String(), p.doubt
		}
		if own := n.routing.prover.own.Load(); own != nil && m.Name == n.cfg.Name {
			one.Identity, one.Doubt = lapsed.String(), (*own).Error()
		}
		if m.Health == membership.HealthAlive || m.Health == membership.HealthSuspect {
			one.Serving, one.Share, one.AppUnhealthy = m.State.String(), shares[m.Name], m.AppUnhealthy
			if m.State == membership.StateServing && one.Identity != "" && one.Identity != proven.String() {
				one.Serving = one.Identity
			}
		}
		reply.Members = append(reply.Members, one)
	}
	return reply, nil
}

// Limits of OwnerRequest.
const (
	defaultOwners = 3
	maxOwnerKeys  = 10_000
)

func (n *Node) ownersOfKeys(_ context.Context, req *OwnerRequest) (*OwnerReply, error) {
	if len(req.Keys) > maxOwnerKeys {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%d keys asked for; want at most %d", len(req.Keys), maxOwnerKeys)
	}
	_, place, err := n.routing.view.Load().named(req.Service)
	if err != nil {
		return nil, err
	}
	table := place.table
	count := req.N
	if count <= 0 {
		count = defaultOwners
	}
	count = min(count, table.Len())
	reply := &OwnerReply{Owners: make([]KeyOwner, len(req.Keys))}
	for i, key := range req.Keys {
		partition := table.Partition(key)
		reply.Owners[i] = KeyOwner{
			Key: key, Partition: partition, Fingerprint: table.Fingerprint().String(),
			Owners: slices.Clip(table.Owners(partition, count, nil)),
		}
	}
	return reply, nil
}

// leaveOnRequest answers first, because the drain waits for this call like for any other.
func (n *Node) leaveOnRequest(ctx context.Context, _ *LeaveRequest) (*LeaveReply, error) {
	if info, ok := rpc.InfoFrom(ctx); ok { // members too, whose admin calls are not otherwise logged
		n.audit.Info().Stringer("caller", info.Caller).Str("peer", info.Peer).Msg("leave requested")
	}
	go func() {
		if err := n.Stop(context.Background()); err != nil {
			n.log.Warn().Err(err).Msg("leave asked for by a peer")
		}
	}()
	return &LeaveReply{Node: n.cfg.Name}, nil
}
