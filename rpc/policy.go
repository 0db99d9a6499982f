package rpc

import (
	"cmp"
	"time"
)

// CallPolicy configures timeouts, retries, hedging and spilling. A zero field in a method's policy
// inherits the node's value, and a zero field in the node's policy takes the default given here.
//
// A call can fail in three ways. It is unsent if it was provably not executed: there was no
// connection, or it was rejected before a handler ran. Its outcome is unknown if the connection
// broke after it was sent. Or it is answered with an error.
//
// Unsent calls of any method are retried until the deadline. Retries limits the other retries: of
// calls rejected by an overloaded node, and of idempotent calls with an unknown outcome or the
// answer Unavailable.
type CallPolicy struct {
	// Timeout limits unary calls with neither a context deadline nor a Timeout option. Default 5 s.
	Timeout time.Duration
	// Retries is the maximum number of retries per call. Default 2; Off disables them.
	// Retries and hedges share one budget per node: 20% of its calls plus 10 per second.
	Retries int
	// Backoff limits the delay before a call that was answered with an error is retried. The limit
	// doubles with each retry, up to MaxBackoff. The delay is random within the limit (full
	// jitter), plus the error's RetryAfter. Defaults 10 ms and 1 s.
	Backoff, MaxBackoff time.Duration
	// Hedge is the delay after which an unanswered idempotent call is also sent to another node.
	// For a keyed call that is the fallback owner, which serves it only if it cannot reach the
	// owner either. HedgeP95 uses the method's 95th percentile latency. Default Off. Streams,
	// one-way calls and calls made by the handler of a retried call are never hedged.
	Hedge time.Duration
	// Spill sends an idempotent keyed call to the fallback owner if the owner has more than Spill
	// times its share of this node's in-flight calls. 1.25 is a good value. The serving node must
	// allow it too, in the method's policy or its own. Default Off.
	Spill float64
}

// Or returns p with its zero fields replaced by those of defaults.
func (p CallPolicy) Or(defaults CallPolicy) CallPolicy {
	return CallPolicy{
		Timeout:    cmp.Or(p.Timeout, defaults.Timeout),
		Retries:    cmp.Or(p.Retries, defaults.Retries),
		Backoff:    cmp.Or(p.Backoff, defaults.Backoff),
		MaxBackoff: cmp.Or(p.MaxBackoff, defaults.MaxBackoff),
		Hedge:      cmp.Or(p.Hedge, defaults.Hedge),
		Spill:      cmp.Or(p.Spill, defaults.Spill),
	}
}

// Special values for the fields of CallPolicy and for Error.RetryAfter.
const (
	Off                      = -1 // CallPolicy.Retries, Hedge or Spill: disabled
	HedgeP95   time.Duration = -2 // CallPolicy.Hedge: hedge after the 95th percentile latency
	NeverRetry time.Duration = -1 // Error.RetryAfter: do not retry
)

// MethodTimeout sets the timeout of calls with neither a context deadline nor a Timeout option.
func MethodTimeout(d time.Duration) MethodOption {
	return func(s *Spec) { s.policy.Timeout = d }
}

// MessageRetries sets how messages and timers of the method are retried after its handler has failed
// or timed out. They are given up after that many attempts; the default is 12. The first retry waits for
// up to backoff, by default 100 ms. That doubles until it reaches one minute or 64 times backoff, whichever
// is more. Failures because a node, an app or the store is unavailable or overloaded do not count. A call
// that fails for 24 hours is given up regardless. Zero selects a default. Declare it where the method is served.
func MessageRetries(attempts int, backoff time.Duration) MethodOption {
	return func(s *Spec) {
		s.messageAttempts = max(attempts, 0)
		s.messageBackoff = max(backoff, 0)
	}
}

// MethodPolicy sets the method's CallPolicy. Zero fields do not override earlier options.
func MethodPolicy(p CallPolicy) MethodOption {
	return func(s *Spec) { s.policy = p.Or(s.policy) }
}

// MethodPriority sets the priority of the method's calls.
func MethodPriority(p Priority) MethodOption {
	return func(s *Spec) { s.priority = p }
}

// Priority determines which calls an overloaded node rejects first. Calls made by a handler inherit
// the priority of the call being served, unless CallPriority is given or their method has one.
// The zero value is the default, between Critical and Sheddable. The values are part of the wire protocol.
type Priority uint8

// The priorities.
const (
	Critical  Priority = 1 // rejected last: for interactive requests
	Sheddable Priority = 2 // rejected first: for work that can be deferred
)

// String returns the priority's name.
func (p Priority) String() string {
	switch p {
	case Critical:
		return "critical"
	case Sheddable:
		return "sheddable"
	}
	return "default"
}

// Balancer names the load-balancing policy of a call to Any.
type Balancer string

// The load-balancing policies.
const (
	RoundRobin  Balancer = "round-robin"  // each node in turn; the default
	Random      Balancer = "random"       // every node is equally likely
	Weighted    Balancer = "weighted"     // in proportion to the weights of the nodes
	LeastLoaded Balancer = "least-loaded" // the better of two nodes, by latency and in-flight calls
	ZoneFirst   Balancer = "zone-first"   // in the caller's own zone, unless that is overloaded
)

// OwnerOnly disables failover and spilling for a keyed call: no fallback owner serves it, even if
// the owner is unreachable or overloaded.
func OwnerOnly() CallOption { return CallOption{kind: optOwnerOnly} }

// CallPriority sets the priority of one call.
func CallPriority(p Priority) CallOption { return CallOption{kind: optPriority, n: int(p)} }
