package node

import (
	"context"
	"fmt"
	"maps"
	"unsafe"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/rpc"
)

// Everything that travels beside a body is written and read here: the metadata of calls, of their
// answers, and of refusals, which come from a node instead of a handler.

// ownMeta is what a client says of a call or a stream to the node that it is connected to.
func ownMeta(ctx context.Context, call *rpc.Call) mesh.Meta {
	served, _ := rpc.InfoFrom(ctx)
	return mesh.Meta{
		Partition: mesh.NoPartition, Priority: uint8(priorityOf(call, served)), User: pairsOf(withChain(ctx, call, served)),
	}
}

// state writes into m the identity of the caller that this node carries a call for.
func state(m *mesh.Meta, who *rpc.Identity) {
	m.Caller, m.CallerName = mesh.Carried+mesh.CallerRole*mesh.Caller(dispatch.EffectiveRole(who.Role)), []byte(who.Name)
	if who.Member {
		m.Caller |= mesh.CallerMember
	}
	if who.Verified {
		m.Caller |= mesh.CallerVerified
	}
}

func metadataOf(pairs []mesh.Pair) rpc.Metadata {
	if len(pairs) == 0 {
		return nil
	}
	m := make(rpc.Metadata, len(pairs))
	for _, p := range pairs {
		m[string(p.Key)] = string(p.Value)
	}
	return m
}

// bytesOf returns the bytes of s without a copy. Nobody may change them.
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

func pairsOf(m rpc.Metadata) []mesh.Pair {
	if len(m) == 0 {
		return nil
	}
	pairs := make([]mesh.Pair, 0, len(m))
	for k, v := range m {
		pairs = append(pairs, mesh.Pair{Key: []byte(k), Value: []byte(v)})
	}
	return pairs
}

// copyOf returns metadata as a peer would receive them.
func copyOf(m rpc.Metadata) rpc.Metadata {
	if len(m) == 0 {
		return nil
	}
	return maps.Clone(m)
}

func cut(text string) string { return text[:min(len(text), execution.MaxText)] }

// refusal returns the metadata of a reply that comes from the node itself instead of a handler. It
// says that nothing was executed. A handler may fail with the same codes, but its answer does not
// say that.
func (s *serving) refusal(v *view, format string, args ...any) *mesh.Meta {
	m := said(format, args...)
	m.Fingerprint, m.Refused = uint64(v.table.Fingerprint()), true
	return m
}

// said returns the metadata of a reply with a message.
func said(format string, args ...any) *mesh.Meta {
	return &mesh.Meta{Partition: mesh.NoPartition, Message: []byte(cut(fmt.Sprintf(format, args...)))}
}

// failure returns the metadata for a handler's error.
func failure(key info, e *rpc.Error) *mesh.Meta {
	return &mesh.Meta{
		Partition: mesh.NoPartition, Message: []byte(e.Message), Takeover: key.takeover, Pushback: dispatch.Pushback(e),
	}
}

// writeMeta writes the metadata of one attempt at a call. It sets fields one by one, because a
// literal would be built elsewhere and copied.
func (cc *clientCall) writeMeta(m *mesh.Meta, t *attempt) {
	m.Partition, m.Fingerprint, m.Hops, m.Takeover = t.partition, t.fingerprint, uint8(t.hops), t.takeover
	m.Attempt, m.Encoding, m.Priority = uint8(min(cc.route.repeats, 255)), cc.how, uint8(cc.priority)
	m.User = pairsOf(cc.call.Metadata)
	if t.partition != mesh.NoPartition {
		m.Key = bytesOf(cc.call.Dest.Key)
	}
	if who := cc.call.For; who != nil {
		state(m, who)
	}
}

// nodeMeta returns the metadata of calls that a node makes for itself, such as probes.
func nodeMeta() mesh.Meta {
	return mesh.Meta{Partition: mesh.NoPartition, Priority: uint8(rpc.Critical)}
}

// relayedMeta writes the metadata of a call that this node passes on for its caller.
func (s *serving) relayedMeta(m *mesh.Meta, in *mesh.Incoming) {
	*m = mesh.Meta{
		Partition: in.Meta.Partition, Fingerprint: in.Meta.Fingerprint, Hops: in.Meta.Hops + 1,
		Attempt: in.Meta.Attempt, Encoding: in.Meta.Encoding, Priority: in.Meta.Priority,
		Takeover: in.Meta.Takeover, Key: in.Meta.Key, User: in.Meta.User,
	}
	who := s.callerOf(in)
	state(m, &who)
}

// relayedAnswer returns the metadata with which the answer of a peer is passed back.
func relayedAnswer(m *mesh.Meta, peer string) mesh.Meta {
	meta := mesh.Meta{
		Partition: mesh.NoPartition, Fingerprint: m.Fingerprint, Refused: m.Refused, Owner: m.Owner,
		Message: m.Message, Encoding: m.Encoding, Pushback: m.Pushback, Takeover: mesh.Relayed, Effect: m.Effect, User: m.User,
	}
	if m.Takeover == mesh.ServedByReplica {
		meta.Takeover = mesh.ServedByReplica
	}
	if !meta.Refused {
		meta.Owner = []byte(peer)
	}
	return meta
}
