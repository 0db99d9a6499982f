package options

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// The chances of the options.
const (
	sometimes = 0.3
	often     = 0.7 // for those that the guides recommend, or that others need
)

// table returns the options. Each follows those that it needs.
func table() []option { return slices.Concat(mainOptions(), separatelySeededOptions()) }

func mainOptions() []option {
	return slices.Concat(methodOptions(), callOptions(), serviceOptions(), nodeOptions())
}

// separatelySeededOptions are drawn from a second random source. Adding one therefore changes neither the other options
// nor the faults of any seed, so the mutants that name a seed keep failing.
func separatelySeededOptions() []option {
	return []option{
		oneOf("node.Config.Secret", sometimes, func(s *Set, mode string) { s.Secret = mode }, FixedSecret, RotatingSecret),
		oneOf("node.Config.Profile", sometimes/2, func(s *Set, profile membership.Profile) {
			s.nodeEdits = append(s.nodeEdits, func(cfg *node.Config) {
				if !strings.HasSuffix(cfg.Name, "000") {
					cfg.Profile = profile
				}
			})
		}, membership.Local),
	}
}

func flag(name string, chance float64, apply func(*Set)) option {
	return option{name, chance, []string{name}, func(s *Set, _ int) { apply(s) }}
}

func oneOf[T any](name string, chance float64, apply func(*Set, T), values ...T) option {
	o := option{name: name, chance: chance, apply: func(s *Set, choice int) { apply(s, values[choice]) }}
	for _, value := range values {
		o.choices = append(o.choices, fmt.Sprintf("%s=%v", name, value))
	}
	return o
}

func (s *Set) addToMethod(o rpc.MethodOption) { s.method = append(s.method, o) }
func (s *Set) addToPolicy(p rpc.CallPolicy)   { s.addToMethod(rpc.MethodPolicy(p)) }
func (s *Set) addToCall(o rpc.CallOption)     { s.call = append(s.call, o) }

func (s *Set) addDestination(f func(key, peer string) rpc.CallOption) {
	s.destinations = append(s.destinations, f)
}

func methodOptions() []option {
	return []option{
		flag("rpc.Idempotent", often, func(s *Set) { s.addToMethod(rpc.Idempotent()) }),
		oneOf("rpc.Concurrency", often, func(s *Set, n int) { s.addToMethod(rpc.Concurrency(n)) }, 1, 2, rpc.Auto),
		flag("rpc.Inline", often, func(s *Set) { s.addToMethod(rpc.Inline()) }),
		flag("rpc.Unlimited", often, func(s *Set) { s.addToMethod(rpc.Unlimited()) }),
		flag("rpc.Strict", sometimes, func(s *Set) { s.addToMethod(rpc.Strict()) }),
		oneOf("rpc.MethodTimeout", sometimes, func(s *Set, d time.Duration) { s.addToMethod(rpc.MethodTimeout(d)) }, 3*time.Second),
		oneOf("rpc.MethodPriority", sometimes, func(s *Set, p rpc.Priority) { s.addToMethod(rpc.MethodPriority(p)) }, rpc.Critical, rpc.Sheddable),
		oneOf("rpc.CallPolicy.Retries", sometimes, func(s *Set, n int) { s.addToPolicy(rpc.CallPolicy{Retries: n}) }, rpc.Off, 5),
		oneOf("rpc.CallPolicy.Backoff", sometimes, func(s *Set, d time.Duration) { s.addToPolicy(rpc.CallPolicy{Backoff: d}) }, time.Millisecond, time.Second/5),
		oneOf("rpc.CallPolicy.Hedge", sometimes, func(s *Set, d time.Duration) { s.addToPolicy(rpc.CallPolicy{Hedge: d}) }, rpc.HedgeP95, time.Second/5),
		oneOf("rpc.CallPolicy.Spill", sometimes, func(s *Set, f float64) { s.addToPolicy(rpc.CallPolicy{Spill: f}) }, 1.25),
	}
}

func callOptions() []option {
	const seldom = 0.2 // so that half of the seeds call by key
	return []option{
		oneOf("rpc.Any", seldom, func(s *Set, b rpc.Balancer) {
			s.IsEven = false // A client prefers its contact node.
			s.addDestination(func(_, _ string) rpc.CallOption { return rpc.Any(b) })
		}, rpc.RoundRobin, rpc.Random, rpc.Weighted, rpc.LeastLoaded, rpc.ZoneFirst),
		oneOf("rpc.Owners", seldom, func(s *Set, n int) {
			s.IsEven = false
			s.gathers = true
			s.addDestination(func(key, _ string) rpc.CallOption { return rpc.Owners(key, n) })
		}, 2, 3),
		flag("rpc.ExceptSelf", sometimes, func(s *Set) {
			s.exceptsSelf = true
			s.addToCall(rpc.ExceptSelf())
		}),
		flag("rpc.Peer", seldom, func(s *Set) { s.addDestination(func(_, peer string) rpc.CallOption { return rpc.Peer(peer) }) }),
		oneOf("rpc.Quorum", often, func(s *Set, n int) {
			s.hasQuorum = true
			s.addToCall(rpc.Quorum(n))
		}, 1), // The replica service already covers Quorum(2).
		flag("rpc.NewBatchMethod", often, func(s *Set) { s.usesBatches = true }),
		flag("rpc.OwnerOnly", sometimes, func(s *Set) { s.addToCall(rpc.OwnerOnly()) }),
		oneOf("rpc.Timeout", sometimes, func(s *Set, d time.Duration) { s.addToCall(rpc.Timeout(d)) }, 3*time.Second, 6*time.Second),
		oneOf("rpc.CallPriority", sometimes, func(s *Set, p rpc.Priority) { s.addToCall(rpc.CallPriority(p)) }, rpc.Critical, rpc.Sheddable),
		flag("rpc.WithMetadata", sometimes, func(s *Set) { s.addToCall(rpc.WithMetadata("tenant", "a")) }),
		flag("client.Config.ContactOnly", sometimes, func(s *Set) { s.Client.ContactOnly = true }),
		oneOf("client.Config.ProbeTimeout", sometimes, func(s *Set, d time.Duration) { s.Client.ProbeTimeout = d }, time.Second/5),
	}
}

func serviceOptions() []option {
	return []option{
		flag("node.Node.OnHandoff", often, func(s *Set) { s.HasHandoff = true }),
		flag("node.Handoff.Takeovers", sometimes, func(s *Set) { s.Handoff.Takeovers = true }),
		flag("node.Handoff.Interrupt", sometimes, func(s *Set) { s.Handoff.Interrupt = func(uint32) {} }),
		flag("node.Handoff.Size", sometimes, func(s *Set) { s.Handoff.Size = func(uint32) int { return 100 } }),
		oneOf("node.Handoff.InterruptAfter", sometimes, func(s *Set, d time.Duration) { s.Handoff.InterruptAfter = d }, 10*time.Millisecond),
		oneOf("node.Handoff.Rate", sometimes, func(s *Set, rate int) { s.Handoff.Rate = rate }, 100_000),
		oneOf("shard.Quorum", often, func(s *Set, n string) { s.shardQuorum = n }, "2", majority),
	}
}

func nodeOption[T any](name string, apply func(*node.Config, T), values ...T) option {
	return oneOf(name, sometimes, func(s *Set, value T) {
		s.nodeEdits = append(s.nodeEdits, func(cfg *node.Config) { apply(cfg, value) })
	}, values...)
}

func nodeOptions() []option {
	passOn := func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error { return next(ctx, call) }
	return []option{
		flag("node.Config.TLS", sometimes/2, func(s *Set) { s.HasTLS = true }), // Handshakes take much of a run's time.
		nodeOption("node.Config.Rebalance", func(c *node.Config, on bool) { c.Rebalance = on }, true),
		nodeOption("node.Config.Labels", func(c *node.Config, role string) { c.Labels = map[string]string{"role": role} }, "worker"),
		nodeOption("node.Config.Zone", func(c *node.Config, zones byte) { c.Zone = fmt.Sprint("zone-", c.Name[len(c.Name)-1]%zones) }, 2, 3),
		nodeOption("node.Config.Weight", func(c *node.Config, weight float64) {
			if strings.HasSuffix(c.Name, "0") {
				c.Weight = weight
			}
		}, 0.8, 1.2),
		nodeOption("node.Config.Calls", func(c *node.Config, retries int) { c.Calls.Retries = retries }, 4),
		nodeOption("node.Join.MinMembers", func(c *node.Config, n int) { c.Join.MinMembers = n }, 2),
		nodeOption("node.Gossip.Key", func(c *node.Config, bytes int) { c.Gossip.Key = make([]byte, bytes) }, 32),
		nodeOption("node.Interceptors.Client", func(c *node.Config, n int) { c.Interceptors.Client = slices.Repeat([]rpc.ClientInterceptor{passOn}, n) }, 1),
		nodeOption("node.Limits.DrainTimeout", func(c *node.Config, d time.Duration) { c.Limits.DrainTimeout = d }, 20*time.Second),
		nodeOption("node.Limits.ShutdownDelay", func(c *node.Config, d time.Duration) { c.Limits.ShutdownDelay = d }, time.Second),
		nodeOption("node.Limits.ProbeTimeout", func(c *node.Config, d time.Duration) { c.Limits.ProbeTimeout = d }, 100*time.Millisecond),
		nodeOption("node.Limits.Damping", func(c *node.Config, d time.Duration) { c.Limits.Damping = d }, -1, 30*time.Second),
		nodeOption("node.Limits.Connections", func(c *node.Config, n int) { c.Limits.Connections = n }, 2, 4),
		nodeOption("node.Limits.Memory", func(c *node.Config, bytes int64) { c.Limits.Memory = bytes }, node.MinMemory, BatchMemory),
		nodeOption("node.Config.EpochLifetime", func(c *node.Config, d time.Duration) { c.EpochLifetime = d }, 8*time.Second),
		nodeOption("node.Outliers.Failures", func(c *node.Config, n int) { c.Limits.Outliers.Failures = n }, 1),
		nodeOption("router.Params.SlackPermille", func(c *node.Config, n int) { c.Table.SlackPermille = n }, 100),
		nodeOption("transport.Limits.Window", func(c *node.Config, bytes int) { c.Limits.Transport.Window = bytes }, 4096),
		nodeOption("transport.Limits.Keepalive", func(c *node.Config, d time.Duration) { c.Limits.Transport.Keepalive = d }, time.Second),
		nodeOption("transport.Limits.IdleTimeout", func(c *node.Config, d time.Duration) { c.Limits.Transport.IdleTimeout = d }, -1, 5*time.Second),
	}
}
