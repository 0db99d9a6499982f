package rpcwire

import (
	"context"
	"maps"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// PriorityOf is what a call says of its priority, or its method, or else that of the call whose
// handler makes it; nil: no handler does.
func PriorityOf(call *rpc.Call, served *rpc.Info) rpc.Priority {
	if call.HasPriority {
		return call.Priority
	}
	if p := rpc.Priority(call.Spec.Internal.Priority); p != rpc.PriorityDefault || served == nil {
		return p
	}
	return served.Priority
}

// CheckMetadata refuses metadata and a key that a peer would refuse, or would treat as a violation
// of the protocol. It does so wherever the call goes.
func CheckMetadata(call *rpc.Call) error {
	if n := len(call.Metadata); n > rpcspec.MaxMetadata {
		return rpc.Errorf(rpc.InvalidArgument, "%s: %d pairs of metadata; want at most %d", call.Spec.Name(), n, rpcspec.MaxMetadata)
	}
	if n := len(call.Dest.Key); n > rpcspec.MaxKey {
		return rpc.Errorf(rpc.InvalidArgument, "%s: a key of %d bytes; want at most %d", call.Spec.Name(), n, rpcspec.MaxKey)
	}
	if len(call.Metadata) == 0 { // even an empty range over a map calls into the runtime
		return nil
	}
	size := 0
	for k, v := range call.Metadata {
		size += len(k) + len(v)
	}
	if size > rpcspec.MaxMetadataBytes {
		return rpc.Errorf(rpc.ResourceExhausted, "the metadata of %s (%d bytes) exceed the limit of %d bytes for a call",
			call.Spec.Name(), size, rpcspec.MaxMetadataBytes).After(rpc.NeverRetry)
	}
	return nil
}

// DeadlineOf returns the time by which a call must have ended. That is the deadline of its context or
// its own timeout, whichever is earlier. Without either, the method's timeout applies, or else the
// fallback. left is the time until then if that is known without reading the clock again, else 0.
// now is the time since start, which may be any time in the past. Counting from start takes one
// reading of a clock instead of two.
func DeadlineOf(ctx context.Context, call *rpc.Call, fallback time.Duration, start time.Time) (due time.Time, left, now time.Duration) {
	now = time.Since(start)
	due, bounded := ctx.Deadline()
	timeout := call.Timeout
	if timeout == 0 && !bounded {
		if timeout = call.Spec.Policy().Timeout; timeout == 0 {
			timeout = fallback
		}
	}
	if timeout != 0 {
		if t := start.Add(now + timeout); !bounded || t.Before(due) {
			return t, timeout, now
		}
	}
	return due, 0, now
}

// WithChain returns the metadata of a call that a handler makes. It adds the entity turns that wait
// for the handler, so that an entity can detect a cycle through any method.
func WithChain(ctx context.Context, call *rpc.Call, served *rpc.Info) rpc.Metadata {
	if served == nil || call.OneWay {
		return call.Metadata
	}
	chain, isTurn := ctx.Value(execution.ChainKey{}).(string)
	if !isTurn {
		chain = served.Metadata[execution.ChainMetadata]
	}
	if chain == "" {
		return call.Metadata
	}
	if outer, ok := ctx.Value(execution.CallKey{}).(context.Context); ok {
		if outer.Err() != nil { // the context has outlived the served call, so nobody waits
			return call.Metadata
		}
		outerDue, outerBounded := outer.Deadline()
		if due, bounded := ctx.Deadline(); outerBounded && (!bounded || due.After(outerDue)) {
			chain += execution.ChainDetached + "\x00"
		}
	}
	metadata := make(rpc.Metadata, len(call.Metadata)+1)
	maps.Copy(metadata, call.Metadata)
	metadata[execution.ChainMetadata] = chain
	return metadata
}

// SetCaller writes into m the identity of the caller that this node carries a call for.
func SetCaller(m *wire.Meta, who *rpc.Identity) {
	m.Caller, m.CallerName = wire.CallerForwarded+wire.CallerRole*wire.Caller(dispatch.EffectiveRole(who.Role)), []byte(who.Name)
	if who.Member {
		m.Caller |= wire.CallerMember
	}
	if who.Verified {
		m.Caller |= wire.CallerVerified
	}
}

func MetadataOf(pairs []wire.Pair) rpc.Metadata {
	if len(pairs) == 0 {
		return nil
	}
	m := make(rpc.Metadata, len(pairs))
	for _, p := range pairs {
		m[string(p.Key)] = string(p.Value)
	}
	return m
}

func PairsOf(m rpc.Metadata) []wire.Pair {
	if len(m) == 0 {
		return nil
	}
	pairs := make([]wire.Pair, 0, len(m))
	for k, v := range m {
		pairs = append(pairs, wire.Pair{Key: []byte(k), Value: []byte(v)})
	}
	return pairs
}

// NodeMeta returns the metadata of calls that a node makes for itself, such as probes.
func NodeMeta() wire.Meta {
	return wire.Meta{Partition: wire.NoPartition, Priority: uint8(rpc.Critical)}
}
