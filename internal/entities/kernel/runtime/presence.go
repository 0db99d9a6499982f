package runtime

import (
	"context"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/realtime/live"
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
		return r.recordPresence(k.rosters.Get(r.Key())), nil
	}
	for e, err := range entityrpc.Watch(k.cfg.Name).Follow(ctx, k.node, r.Key(), func(*entityrpc.Event) *entityrpc.WatchRequest { return &entityrpc.WatchRequest{OnlySet: true} }) {
		if err == nil && e.Reset {
			return r.recordPresence(e.Set), nil
		}
	}
	return nil, rpc.Errorf(rpc.Unavailable, "%s: its owner has not sent the presence set", r.call)
}

// presenceChanged implements feed.Rosters.Changed. A previous owner's set only empties, so it reports nothing.
func (k *Kind) presenceChanged(key string) bool {
	k.hints.Hint(live.PresenceTopic(k.cfg.Name, key))
	m := k.methodNamed(k.cfg.Name + "." + entityrpc.PresenceChangedName)
	lifetime := k.host.env.Lifetime
	if m == nil || len(k.declared.Load().Methods) == 0 || lifetime.Err() != nil {
		return true
	} else if !k.Owns(k.node.TableOf(k.cfg.Name).Partition(key)) {
		return false
	}
	req, _ := m.Spec.Request().Decode(nil) // never fails
	call := &rpc.Call{Spec: m.Spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: key}, Req: req, Timeout: k.timeoutOf(m.Spec.Name())}
	if err := (dispatch.IsolatedCaller{Caller: k.node}).Invoke(lifetime, call); err != nil && lifetime.Err() == nil {
		k.log.Warn().Err(err).Str("kind", k.cfg.Name).Str("key", key[:min(len(key), 128)]).Msg("PresenceChanged failed; it runs again after the next change")
	}
	return true
}
