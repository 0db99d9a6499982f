package policy

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/rpc"
)

// Enforcer applies a node's current policy to the callers with rpc.RoleCall or rpc.RoleUser, and writes the audit
// log. Until Set is called, it denies only users. It is safe for concurrent use.
type Enforcer struct {
	policy  atomic.Pointer[Policy]
	streams sync.Map // set of *func(), each of which checks one open stream again

	log, denials zerolog.Logger // denials is rate-limited
	onDenial     func()
}

// NewEnforcer returns an Enforcer that calls onDenial for each denied call.
func NewEnforcer(log zerolog.Logger, onDenial func()) *Enforcer {
	return &Enforcer{log: log, denials: ratelog.Limit(log, 1000), onDenial: onDenial}
}

// Set replaces the policy, and revokes the open streams that p does not allow.
func (e *Enforcer) Set(p *Policy) {
	e.policy.Store(p)
	for check := range e.streams.Range {
		(*check.(*func()))()
	}
}

func (e *Enforcer) Enabled() bool { return e.policy.Load() != nil }

// Restricts reports whether a policy applies to the caller.
func (e *Enforcer) Restricts(caller rpc.Identity) bool {
	return caller.Role == rpc.RoleUser || caller.Role == rpc.RoleCall && e.Enabled()
}

// Allows is Check without the audit log, for filtering a list.
func (e *Enforcer) Allows(caller rpc.Identity, method, key string) bool {
	if !e.Restricts(caller) {
		return true
	}
	p := e.policy.Load()
	return p.Exempts(caller) || p.Match(caller, method, key) >= 0
}

// maxLoggedKey is the length in bytes at which the audit log truncates keys.
const maxLoggedKey = 256

// Check returns PermissionDenied unless the policy allows a call; see Policy.Match.
func (e *Enforcer) Check(caller rpc.Identity, method, key string) *rpc.Error {
	if e.Allows(caller, method, key) {
		return nil
	}
	e.onDenial()
	e.denials.Warn().Stringer("role", caller.Role).Str("caller", caller.Name).Str("method", method).Str("key", key[:min(len(key), maxLoggedKey)]).
		Msg("call denied by the access policy")
	return dispatch.MarkNotExecuted(rpc.Errorf(rpc.PermissionDenied, "the access policy does not allow %.160s to call %s with the key %.128q", caller, method, key), true)
}

// Audit logs a call whose handler is about to run, if its rule asks for that. The policy must restrict
// its caller.
func (e *Enforcer) Audit(info *rpc.Info) {
	p := e.policy.Load()
	key := info.Key()
	if i := p.Match(info.Caller, info.Method, key); i >= 0 && p.Rules[i].Audit {
		e.log.Info().Str("caller", info.Caller.Name).Str("method", info.Method).Str("key", key[:min(len(key), maxLoggedKey)]).Int("rule", i+1).
			Msg("call allowed by the access policy")
	}
}

// CheckCaller is Check for the caller of a handler whose request names a method or a key.
func (e *Enforcer) CheckCaller(ctx context.Context, method, key string) error {
	if info, ok := rpc.InfoFrom(ctx); ok {
		if denied := e.Check(info.Caller, method, key); denied != nil {
			return denied
		}
	}
	return nil
}

// Watch calls revoke when the policy no longer allows an open stream. It may do so more than once,
// and concurrently with stop.
func (e *Enforcer) Watch(caller rpc.Identity, method, key string, revoke func(*rpc.Error)) (stop func()) {
	check := func() {
		if denied := e.Check(caller, method, key); denied != nil {
			revoke(denied)
		}
	}
	e.streams.Store(&check, nil)
	check() // the policy may have changed since the stream was admitted
	return func() { e.streams.Delete(&check) }
}
