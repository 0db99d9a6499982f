// Package builtin serves the methods of package admin.
package builtin

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/server"
	"github.com/meshnode/meshnode/node/internal/stats"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Config is the node that the methods describe.
type Config struct {
	Name, Cluster string
	Boot          uint64
	Router        *routing.Router
	Server        *server.Server
	Handoffs      *handoff.Set
	Stats         *stats.Stats
	Metrics       *metrics.Registry
	Counters      func() map[string]uint64    // see node.Node.Stats
	Stop          func(context.Context) error // see node.Node.Stop
	Log           zerolog.Logger              // must be rate-limited
}

type service struct {
	Config
	ctx      context.Context
	watchers watchers
}

// Register registers the handlers with cfg.Server. Their background work stops when ctx is done.
func Register(ctx context.Context, cfg Config) {
	n, s := &service{Config: cfg, ctx: ctx}, cfg.Server
	admin.Ping.Handle(s, n.ping)
	echoAny.Handle(s, n.echo)
	admin.Members.Handle(s, cfg.Router.Members)
	admin.Owner.Handle(s, n.ownersOfKeys)
	admin.Explain.Handle(s, n.explain)
	admin.Ring.Handle(s, n.ring)
	admin.Activity.Handle(s, n.activity)
	admin.Leave.Handle(s, n.leaveOnRequest)
	admin.Methods.Handle(s, func(context.Context, *admin.MethodsRequest) (*admin.MethodsReply, error) {
		return &admin.MethodsReply{Node: cfg.Name, Methods: s.Methods()}, nil
	})
	admin.Stats.Handle(s, func(context.Context, *admin.StatsRequest) (*admin.StatsReply, error) {
		return &admin.StatsReply{Counters: cfg.Counters()}, nil
	})
	admin.Metrics.Handle(s, func(context.Context, *admin.MetricsRequest) (*admin.MetricsReply, error) {
		var text strings.Builder
		err := cfg.Metrics.WriteText(&text)
		return &admin.MetricsReply{Text: text.String()}, err
	})
	if err := s.Register(&rpc.Handler{Spec: admin.Watch.Spec(), Serve: n.watch}); err != nil {
		panic(err) // as Handle does
	}
}

func (n *service) ping(context.Context, *admin.PingRequest) (*admin.PingReply, error) {
	v := n.Router.View()
	reply := &admin.PingReply{
		Node: n.Name, Boot: routing.FormatBoot(n.Boot), Cluster: n.Cluster, Members: len(v.Members.Members),
		Owners: v.Table.Len(), Fingerprint: v.Table.Fingerprint().String(),
		MembersDigest: router.Fingerprint(v.Members.Digest).String(), App: n.Router.App(),
	}
	reply.Ready, reply.Why = n.Router.Readiness(v)
	return reply, nil
}

func (n *service) echo(ctx context.Context, req *any) (*admin.EchoReply, error) {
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
	return &admin.EchoReply{Node: n.Name, Data: data, Failover: info.Failover}, nil
}

// Limits of OwnerRequest.
const (
	defaultOwners = 3
	maxOwnerKeys  = 10_000
)

func (n *service) ownersOfKeys(_ context.Context, req *admin.OwnerRequest) (*admin.OwnerReply, error) {
	if len(req.Keys) > maxOwnerKeys {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%d keys asked for; want at most %d", len(req.Keys), maxOwnerKeys)
	}
	_, place, err := n.Router.View().Named(req.Service)
	if err != nil {
		return nil, err
	}
	table := place.Table
	count := req.N
	if count <= 0 {
		count = defaultOwners
	}
	count = min(count, table.Len())
	reply := &admin.OwnerReply{Owners: make([]admin.KeyOwner, len(req.Keys))}
	for i, key := range req.Keys {
		partition := table.Partition(key)
		reply.Owners[i] = admin.KeyOwner{
			Key: key, Partition: partition, Fingerprint: table.Fingerprint().String(),
			Owners: slices.Clip(table.Owners(partition, count, nil)),
		}
	}
	return reply, nil
}

// leaveOnRequest answers first, because the drain waits for this call like for any other.
func (n *service) leaveOnRequest(ctx context.Context, _ *admin.LeaveRequest) (*admin.LeaveReply, error) {
	if info, ok := rpc.InfoFrom(ctx); ok { // members too, whose admin calls are not otherwise logged
		n.Log.Info().Stringer("caller", info.Caller).Str("peer", info.Peer).Msg("leave requested")
	}
	go func() {
		if err := n.Stop(context.Background()); err != nil {
			n.Log.Warn().Err(err).Msg("leave asked for by a peer")
		}
	}()
	return &admin.LeaveReply{Node: n.Name}, nil
}

// echoAny is Echo as nodes serve it.
var echoAny = rpc.NewMethod[any, admin.EchoReply](admin.Echo.Name(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
