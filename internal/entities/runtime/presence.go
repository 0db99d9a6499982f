package runtime

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

// Presence returns the entity's presence set, sorted by connection. Do not modify its values.
func (r *Run) Presence(ctx context.Context) ([]entityrpc.PresenceEntry, error) {
	r.BeginOperation()
	defer r.EndOperation()
	if r.Returned() {
		return nil, r.errReturned()
	}
	k := r.call.kind
	if !r.isParticipant() && !r.call.servesAsReader() || k.Owns(r.Info().Partition) {
		return k.rosters.Get(r.Key()), nil
	}
	for e, err := range k.builtin.Watch.Follow(ctx, k.node, r.Key(), func(*entityrpc.Event) *entityrpc.WatchRequest { return &entityrpc.WatchRequest{OnlySet: true} }) {
		if err == nil && e.Reset {
			return e.Set, nil
		}
	}
	return nil, rpc.Errorf(rpc.Unavailable, "%s: its owner has not sent the presence set", r.call)
}

// hook returns a method that the runtime calls, with its request and timeout, or nil if the kind cannot have it.
func (k *Kind) hook(name string) (m *Method, req any, timeout time.Duration) {
	name = k.cfg.Name + "." + name
	kind := k.Describe()
	declared, ok := kind.Find(name)
	timeout = cmp.Or(declared.Timeout, k.host.env.CallTimeout)
	if m, ok := k.host.methods.Load(name); ok {
		return m.(*Method), new(struct{}), timeout
	}
	if !kind.App || !ok && len(kind.Methods) > 0 {
		return nil, nil, 0
	}
	return k.cfg.AnyMethod(rpc.NewMethod[[]byte, []byte](name).Spec()), new([]byte), timeout
}

// presenceChanged implements feed.Rosters.Changed. A previous owner's set only empties, so it reports nothing.
func (k *Kind) presenceChanged(key string) bool {
	m, req, timeout := k.hook(entityrpc.PresenceChangedName)
	lifetime := k.host.env.Lifetime
	if m == nil || len(k.declared.Load().Methods) == 0 || lifetime.Err() != nil {
		return true
	} else if !k.Owns(k.node.TableOf(k.cfg.Name).Partition(key)) {
		return false
	}
	call := &rpc.Call{Spec: m.Spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: key}, Req: req, Timeout: timeout}
	if err := (dispatch.IsolatedCaller{Caller: k.node}).Invoke(lifetime, call); err != nil && lifetime.Err() == nil {
		k.log.Warn().Err(err).Str("kind", k.cfg.Name).Str("key", key[:min(len(key), 128)]).Msg("PresenceChanged failed; it runs again after the next change")
	}
	return true
}

// authorize runs the kind's Authorize query for a user. An app that has not announced its methods may have one, so it is
// asked too. Without a verdict, the error is Unavailable, so that the subscription is opened and authorized again.
func (w *watcher) authorize(resumed bool) error {
	k := w.kind
	info := w.call.Info
	if info.Caller.Role != rpc.RoleUser {
		return nil
	}
	w.authorized = time.Now()
	m, req, timeout := k.hook(entityrpc.AuthorizeName)
	if m == nil {
		return nil
	}
	query := *m
	query.Query = true
	ctx, cancel := context.WithTimeout(w.call, timeout)
	defer cancel()
	ctx, _ = rpc.WithInfo(ctx, rpc.Info{Method: m.Spec.Name(), Caller: info.Caller, Peer: info.Peer, Keyed: true, Partition: info.Partition, Failover: info.Failover}, w.call.Key)
	reply, err := dispatch.Guard(func() (any, error) { return k.serve(ctx, &query, req) })
	if code := rpc.CodeOf(err); dispatch.IsTransient(code) || code == rpc.Internal {
		if w.call.Err() == nil {
			k.log.Warn().Err(err).Str("kind", k.cfg.Name).Msg("Authorize failed; the subscriber gets no events until it succeeds")
		}
		if resumed || code != rpc.Internal {
			code = rpc.Unavailable
		}
		return rpc.Errorf(code, "%s has failed; see the log", m.Spec.Name())
	} else if err != nil || !isTrue(reply) {
		k.stats.subscriptionsDenied.Add(1)
		return visibility.Errorf(rpc.PermissionDenied, "%s has not admitted the subscriber to %.128q", m.Spec.Name(), w.call.Key)
	}
	return nil
}

func isTrue(reply any) bool {
	if encoded, ok := reply.(*[]byte); ok {
		return bytes.Equal(*encoded, []byte{msgpcode.True})
	}
	verdict, ok := reply.(*bool)
	return ok && *verdict
}
