// Package extension declares the extension points of a node that only this repository may use.
//
// Only the constructors that attach something to a node may import it; .golangci.yml lists their
// files. They pass on what the packages below them need, as arguments.
package extension

import (
	"context"
	"crypto/x509"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/internal/traffic/hotkeys"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/connlimit"
)

// Holder is embedded, under an unexported name, by node.Node and client.Client. Its constructor makes the first call of
// Of, before it shares or copies the Holder.
type Holder struct {
	node any // a *Node, whose generic types the users of a node need not compile
}

func (h *Holder) extensionPoints() any {
	if h.node == nil {
		h.node = new(Node)
	}
	return h.node
}

// Extensible is a type that embeds a Holder.
type Extensible interface{ extensionPoints() any }

// Of returns the extension points of a node or a client.
func Of(e Extensible) *Node { return e.extensionPoints().(*Node) }

// Node holds the extension points of a node. A client has only Routing, Metrics and Timeout.
type Node struct {
	Routing
	Announcer Announcer
	Registers Registers
	Metrics   *metrics.Registry
	Memory    *membudget.Budget
	Hooks     *simhook.Hooks // nil outside the simulator
	MaxBody   int            // the limit on a request or reply, in bytes
	// Identify is mtls.Identify with the node's TLS.
	Identify func(*x509.Certificate) (name, role string, err error)
	Cluster  string        // node.Config.Cluster, or its default
	Zone     string        // node.Config.Zone
	Timeout  time.Duration // of a call for which neither the caller nor the method sets one
	// Lifetime is done when the node closes: at the end of Stop, or at once on Close.
	Lifetime context.Context
	// OnStop adds a function like node.Node.OnDrain does. Its error makes Stop fail.
	OnStop func(func(context.Context) error)
	// OnCordon adds a function that admin.Drain runs after the handoff. Its error makes the drain fail.
	OnCordon func(func(context.Context) error)
	// Epochs returns the ownership epochs of a service, given by its wire.ServiceID. Call it before
	// the node starts.
	Epochs func(service uint64) Epochs
	// HandleService serves the methods of a service that have no handler of their own. create
	// returns the handler for a new untyped spec.
	HandleService func(service string, create func(*rpc.Spec) *rpc.Handler) error
	// ResetService discards the handlers that create has returned.
	ResetService func(service string)
	// SetConcurrency caps the messages and timers of a service that run on this node at once. 0 removes the cap.
	SetConcurrency func(service string, slots int)
	// LimitsOf returns the limits of a service's methods, by their full names.
	LimitsOf func(service string) *admission.Group[admission.Method]
	// DeclareSchema says which schema of a kind is the newest that this node can read, for rollouts.
	DeclareSchema func(service string, schema uint32)
	// RolloutOf returns the rollout of a service, given by its wire.ServiceID, and whether this node has its version.
	RolloutOf func(service uint64) (rollout placement.Rollout, canary bool)
	Policy    *policy.Enforcer
	Budget    *connlimit.Budget
	HotKeys   *hotkeys.Set // its times are those of Routing.Now
	// CountProxied returns the function that counts a request in adminrpc.ActivityReply.Proxied.
	CountProxied func(service string) func(code rpc.Code, took time.Duration)
	// InterceptStep is node.Interceptors.Step, and may be nil.
	InterceptStep rpc.ServerInterceptor
	// ReportTransactions adds the metrics of calls with participants to the node's activity.
	ReportTransactions func(runs, conflicts *metrics.Counter, wait *metrics.Histogram)
	// ReportBacklog makes read the source of adminrpc.ActivityReply.Backlog.
	ReportBacklog func(read func() *adminrpc.Backlog)
	// ReportShards makes add the source of adminrpc.ActivityReply.Shards, and of their warnings.
	ReportShards func(add func(*adminrpc.ActivityReply))
	// ReportUsers sets adminrpc.ActivityReply.HasUsers.
	ReportUsers func()
	// RunTask runs long-lived work in a partition of a service, given by its wire.ServiceID. If the service has a handoff, the
	// task starts once the state is here, and is canceled before the state moves. It does not run if ctx is done first.
	RunTask func(ctx context.Context, service uint64, partition uint32, task func(context.Context))
	// Guard runs the application's code. It logs and counts a panic or runtime.Goexit, and returns it as an error.
	Guard func(what string, f func() error) error
	// Fail closes the node, whose Run or Start then returns the error.
	Fail func(error)
	// MaxPause is the shortest time after which the members declare a silent node dead.
	MaxPause time.Duration

	attached sync.Map // (*T)(nil) → func() T
}

// Attach returns the node's one value of type T, and creates it on first use. A higher layer keeps its state
// per node in this way, without the node knowing about it.
func Attach[T any](e Extensible, create func() T) T {
	get, ok := Of(e).attached.Load((*T)(nil))
	if !ok {
		get, _ = Of(e).attached.LoadOrStore((*T)(nil), sync.OnceValue(create))
	}
	return get.(func() T)()
}

// Routing is a node's knowledge of the cluster.
type Routing interface {
	// TableOf returns a service's table, or an empty one. service is an wire.ServiceID.
	TableOf(service uint64) *router.Table
	// ViewOf returns what the node knows about a service at one moment.
	ViewOf(service uint64) ServiceView
	// Placement returns the plans and rollouts, and a digest of them and of the tables of all services.
	Placement() (records placement.Set, digest uint64)
	// AwaitRoutable waits while a keyed call to the service would wait for the node to become ready.
	// It fails with Unavailable after timeout.
	AwaitRoutable(ctx context.Context, service uint64, timeout time.Duration) error
	// History returns the latest table changes, oldest first.
	History() []adminrpc.TableChange
	// DampedUntil returns when the node's flap damping hold-down expires, or the zero time.
	DampedUntil() time.Time
	// HasProvedExit reports whether the node has proved the exit of a member that gossip still lists.
	HasProvedExit(name string) bool
	// Now returns the time since the node was created.
	Now() time.Duration
}

// ServiceView is the part of a node's view that concerns one service.
type ServiceView struct {
	Table   *router.Table
	Members []member.Info   // have joined, are verified and announce the service, even if they own nothing; not those whose exit is proved; sorted by name
	Joiners []string        // the other members that are joining or not verified yet, whatever they serve
	Ready   bool            // this node may serve its keys
	Changed <-chan struct{} // closed when there is a newer view
}
