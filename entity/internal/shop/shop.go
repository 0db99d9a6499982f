package shop

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/scenario"
)

// The names of the invariants, as they appear in results.
const (
	invMoney    = "money-adds-up"
	invStock    = "stock-adds-up"
	invHistory  = "history-is-linearizable"
	invEffects  = "effects-have-one-id"
	invEarly    = "no-early-timers"
	invHeld     = "pauses-and-limits-hold"
	invIndex    = "indexes-converge"
	invViewers  = "viewers-converge"
	invTenants  = "tenants-are-isolated"
	invRecovery = "shop-recovers"
)

// Invariants lists what a shop checks.
func Invariants() []scenario.CheckCount {
	return []scenario.CheckCount{
		{Invariant: invMoney, Meaning: "each tenant's money adds up, each balance equals its ledger, and no backup has half of a payment"},
		{Invariant: invStock, Meaning: "the buyers hold exactly the items that were sold, and each purchase is shipped or refunded"},
		{Invariant: invHistory, Meaning: "wallets are linearizable, and each call, message and timer takes effect once, unless a restore discards it"},
		{Invariant: invEffects, Meaning: "each external effect has one id of its own"},
		{Invariant: invEarly, Meaning: "no timer, delayed message, sleep or expiry ends early"},
		{Invariant: invHeld, Meaning: "a pause holds messages and timers, a rollout at 0 % holds migrations, and a limit holds runs"},
		{Invariant: invIndex, Meaning: "an index converges on the states, and no page has an entity twice"},
		{Invariant: invViewers, Meaning: "viewers converge on what a query returns, and go back only after a reset"},
		{Invariant: invTenants, Meaning: "no user reads or changes what belongs to another"},
		{Invariant: invRecovery, Meaning: "once the trouble ends, calls succeed, all work completes, and the store is healthy"},
	}
}

// Cluster is the nodes that serve the application. Its methods are called concurrently.
type Cluster interface {
	// Gateway returns a member through which users call. pick chooses among those that are running.
	Gateway(pick int) *node.Node
	// Dial connects an operator to one of the serving nodes, which may be down.
	Dial(ctx context.Context, pick int) (*client.Client, error)
	// Servers returns the names of the serving nodes, including those that are down for a while.
	Servers() []string
	// Deploy stops a node gracefully, and starts it with a release. A node that a fault keeps down gets the release
	// when it returns.
	Deploy(ctx context.Context, name string, r Release)
	// Add starts a further node, which is among the Servers until remove stops it.
	Add(r Release) (name string, remove func())
}

// Config configures a Shop.
type Config struct {
	Cluster Cluster
	Seed    uint64
	// Rate is the number of requests per second outside of spikes.
	Rate float64
	// Tenants is the number of tenants, at least 2. The default is 3.
	Tenants int
	// Release is what all nodes run at the start.
	Release Release
	// Check counts a check of an invariant, and records a violation unless ok.
	Check func(invariant string, ok bool, format string, args ...any)
	// Done gets the latency and the error of each user's request.
	Done func(took time.Duration, err error)
}

const usersPerTenant = 6

// Shop is one run: Open, any overlapping calls of Do, and Audit. Its tenants are named after its seed, so several
// runs can follow each other in one cluster.
type Shop struct {
	cfg     Config
	api     *api
	history history
	picks   atomic.Int64 // takes turns among the nodes

	releases releases
	viewers  []*viewer

	stopLoad    func() // waits for the requests in flight
	stopViewers func()
}

// New returns a shop without load.
func New(cfg Config) *Shop {
	cfg.Tenants = max(cmp.Or(cfg.Tenants, 3), 2)
	s := &Shop{cfg: cfg, api: newAPI(cfg.Release.Schema)}
	s.history.init()
	s.releases.latest = cfg.Release
	s.releases.restarting = make(chan none, 1)
	return s
}

// Open starts the users and the viewers. The store must accept writes.
func (s *Shop) Open(ctx context.Context) {
	s.viewers = append(s.newViewers(s.tenant(0)), s.newViewers(s.archive())...)
	s.stopViewers = spawn(ctx, s.watchAll)
	s.stopLoad = spawn(ctx, func(ctx context.Context) {
		confirm := spawn(ctx, s.preorder)
		defer confirm()
		s.load(ctx, s.random(0), s.cfg.Rate)
	})
}

// spawn runs f until stop is called, which waits for it.
func spawn(ctx context.Context, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// Do performs an event for which scenario.IsShopEvent holds, and returns when it is over. An operator repeats a
// command that fails, so that may be long after Fault.For.
func (s *Shop) Do(ctx context.Context, f *scenario.Fault) {
	events := map[string]func(context.Context, *rand.Rand, time.Duration){
		"deploy":     s.deploy,
		"migrate":    s.changeSchema,
		"canary":     s.rollOut,
		"abort":      s.abortRollout,
		"balance":    s.changeWeight,
		"scale":      s.scale,
		"backup":     s.checkBackups,
		"restore":    s.restore,
		"import":     s.importTenant,
		"pause-kind": s.pauseKind,
		"spike":      s.spike,
		"fan-out":    s.fanOut,
	}
	// Seed from f.For, so that shrinking keeps the random choices.
	events[f.Do](ctx, s.random(uint64(f.For)+1), f.For.D())
}

// effectTime is how long the outside world takes, so that faults meet running steps.
const effectTime = 100 * time.Millisecond

// Perform simulates an external provider. It returns the time at which the request has arrived, in Unix milliseconds.
func (s *Shop) Perform(e Effect) int64 {
	now := time.Now()
	s.checkNotEarly(now, time.UnixMilli(e.NotBefore), "step %s of %s", e.Step, e.Run)
	withID := s.history.addEffect(e)
	s.cfg.Check(invEffects, withID.Run == e.Run && withID.Step == e.Step, "%+v and %+v share their id", withID, e)
	time.Sleep(effectTime)
	return now.UnixMilli()
}

// clockSlack allows for the rounding to milliseconds.
const clockSlack = 5 * time.Millisecond

func (s *Shop) checkNotEarly(at, due time.Time, format string, args ...any) {
	s.cfg.Check(invEarly, due.Sub(at) <= clockSlack, format+" came %v early", append(args, due.Sub(at))...)
}

func (s *Shop) random(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(s.cfg.Seed, stream)) }

func (s *Shop) gateway() *node.Node { return s.cfg.Cluster.Gateway(int(s.picks.Add(1))) }

// prefix begins all keys of this shop.
func (s *Shop) prefix() string { return fmt.Sprint("s", s.cfg.Seed, "-") }

func (s *Shop) tenant(i int) string { return fmt.Sprint(s.prefix(), i%s.cfg.Tenants) }

// archive is the tenant into which imports copy wallets.
func (s *Shop) archive() string { return s.prefix() + "archive" }

// user returns a user's name, which is also the key of their wallet and cart.
func user(tenant string, i int) string { return fmt.Sprint(tenant, "/u", i%usersPerTenant) }

func usersOf(tenant string) (all []string) {
	for i := range usersPerTenant {
		all = append(all, user(tenant, i))
	}
	return all
}

// guest returns the key of a wallet that only receives money.
func guest(tenant string, i int) string { return fmt.Sprint(tenant, "/guest", i) }

func itemOf(tenant string) string { return tenant + "/item" }

// session calls for a user, as a gateway does.
type session struct {
	*node.Node
	user rpc.Identity
}

func (s *Shop) signIn(name string) *session { return &session{s.gateway(), identityOf(name)} }

func identityOf(name string) rpc.Identity {
	return rpc.Identity{Name: name, Role: rpc.RoleUser, Claims: fmt.Sprintf(`{"sub":%q,"tenant":%q}`, name, tenantOf(name))}
}

func (s *session) Invoke(ctx context.Context, call *rpc.Call) error {
	call.For = &s.user
	return s.Node.Invoke(ctx, call)
}
