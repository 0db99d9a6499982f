package rpc

import (
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// CallPolicy says how to handle calls that do not succeed at once. A zero field in a method's
// policy stands for the node's default, and a zero field in the node's policy for the default given
// here.
//
// There are three kinds of failure. In an unsent call, the call was provably not executed: there
// was no connection, or the call was refused before any handler ran. With an unknown outcome, the
// connection broke after the call was sent. The third kind is a call that was answered with an
// error.
//
// Unsent calls are sent again within the deadline, whatever the method. Retries covers the rest.
// These are calls that a node was too busy to accept, and calls of idempotent methods with an
// unknown outcome or the answer Unavailable.
type CallPolicy struct {
	// Timeout limits calls whose context has no deadline. Default 5 s.
	Timeout time.Duration
	// Retries is how often a call may be sent again. Default 2; NoRetries: never. Retries and
	// hedges share one budget per node, so that even many failures add at most a fifth to the load.
	Retries int
	// Backoff is the longest wait before the first retry. It doubles with each retry, up to
	// MaxBackoff. The actual wait is random between 0 and that value (full jitter), or the time
	// that the answer asks for. Defaults 10 ms and 1 s.
	Backoff, MaxBackoff time.Duration
	// Hedge sends a call of an idempotent method a second time if there is no answer after this
	// time. The second call goes to another node. If the call has a key, it goes to the next owner,
	// which serves it only if it finds the first owner silent too. HedgeP95 waits for as long as 95
	// % of the method's calls take. Default NoHedge.
	Hedge time.Duration
	// Spill allows a call of an idempotent method with a key to go to the next owner when the first
	// owner is overloaded. That is the case if it has more than Spill times its share of this
	// node's in-flight calls. 1.25 is a good value. The default is NoSpill: every call goes to the
	// owner. The serving node has to agree, by the policy of its method or by its own policy.
	Spill float64
}

// Special values for the fields of CallPolicy and for Error.RetryAfter.
const (
	NoRetries                = -1 // CallPolicy.Retries: never send a call again
	NoSpill                  = -1 // CallPolicy.Spill: every call goes to the owner
	NoHedge    time.Duration = -1 // CallPolicy.Hedge: never send a call a second time
	HedgeP95   time.Duration = -2 // CallPolicy.Hedge: after the time in which 95 % of the calls end
	NeverRetry time.Duration = -1 // Error.RetryAfter: another try makes no sense
)

// Or returns p with its zero fields replaced by those of other.
func (p CallPolicy) Or(other CallPolicy) CallPolicy {
	or(&p.Timeout, other.Timeout)
	or(&p.Retries, other.Retries)
	or(&p.Backoff, other.Backoff)
	or(&p.MaxBackoff, other.MaxBackoff)
	or(&p.Hedge, other.Hedge)
	or(&p.Spill, other.Spill)
	return p
}

func or[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// DefaultTimeout limits calls of the method whose context has no deadline.
func DefaultTimeout(d time.Duration) MethodOption {
	return func(s *Spec) { s.policy.Timeout = d }
}

// WithPolicy sets how calls of the method are made; see CallPolicy. A zero field does not override
// the value of an earlier option.
func WithPolicy(p CallPolicy) MethodOption {
	return func(s *Spec) { s.policy = p.Or(s.policy) }
}

// Hedge sends a call a second time if there is no answer after that time, which may be HedgeP95.
// See CallPolicy.Hedge. The method should be idempotent.
func Hedge(after time.Duration) MethodOption { return func(s *Spec) { s.policy.Hedge = after } }

// WithPriority sets the priority of the method's calls.
func WithPriority(p Priority) MethodOption { return func(s *Spec) { s.priority = p } }

// Policy returns the policy that the method's options have set. Its other fields are zero.
func (s *Spec) Policy() CallPolicy { return s.policy }

// Timeout returns the timeout for calls whose context has no deadline. 0 stands for the node's
// default.
func (s *Spec) Timeout() time.Duration { return s.policy.Timeout }

// Priority returns the priority of the method's calls.
func (s *Spec) Priority() Priority { return s.priority }

// Priority decides which calls are refused first when a node has more calls than it can serve. A
// call that a handler makes has the priority of the call that the handler serves, unless its method
// or an option sets another. The numbers are sent over the network.
type Priority uint8

// The priorities.
const (
	PriorityDefault Priority = 0
	Critical        Priority = 1 // refused last: for calls that people wait for
	Sheddable       Priority = 2 // refused first: for work that can be done later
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

// Policy is the name of a rule that picks the node for a call.
type Policy string

// The policies. All are for calls to any node, except Bounded, which is for calls with a key.
const (
	RoundRobin  Policy = "round-robin"  // one after the other; the default
	Random      Policy = "random"       // every node is equally likely
	Weighted    Policy = "weighted"     // in proportion to the weights of the nodes
	LeastLoaded Policy = "least-loaded" // the better of two nodes, by latency and in-flight calls
	ZoneFirst   Policy = "zone-first"   // in the caller's own zone, unless that is overloaded
	// Bounded is for calls with a key of idempotent methods that allow spills. If the first owner
	// is overloaded, the call goes to the next. Bounded sets CallPolicy.Spill to 1.25 for one call.
	Bounded Policy = "bounded"
)

// Policies returns the names of all policies for calls to any node.
func Policies() []Policy { return []Policy{RoundRobin, Random, Weighted, LeastLoaded, ZoneFirst} }

// Balance sets the policy that picks the node of a call. It is one of Policies for a call to any
// node, and Bounded for a call with a key.
func Balance(p Policy) CallOption { return CallOption{kind: optPolicy, dest: Dest{Policy: p}} }

// OwnerOnly allows only the owner of the key to serve the call. No other owner takes over while
// that one cannot be reached.
func OwnerOnly() CallOption { return CallOption{kind: optOwnerOnly} }

// AtPriority sets the priority of one call.
func AtPriority(p Priority) CallOption { return CallOption{kind: optPriority, n: int(p)} }

// Pushback returns RetryAfter as it is sent over the network: in milliseconds, rounded up. It is
// for packages that carry calls.
func (e *Error) Pushback() uint32 {
	switch ms := (e.RetryAfter + time.Millisecond - 1) / time.Millisecond; {
	case e.RetryAfter < 0 || ms >= wire.NoRetry:
		return wire.NoRetry
	default:
		return uint32(ms)
	}
}

// After returns a copy of e with RetryAfter set. It is for handlers that know when another try
// makes sense:
//
//	return nil, rpc.Errorf(rpc.Unavailable, "the shard is loading").After(time.Second)
func (e *Error) After(d time.Duration) *Error {
	later := *e
	later.RetryAfter, later.unanswered = d, false
	return &later
}

// MarkUnanswered returns a copy of e that says NeverRetry only because nobody has answered the
// call. Stream.Follow goes on after such an error, unless it comes from a handler. It is for
// packages that carry calls.
func (e *Error) MarkUnanswered() *Error {
	once := e.After(NeverRetry)
	once.unanswered = true
	return once
}
