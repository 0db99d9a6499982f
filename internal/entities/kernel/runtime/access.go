package runtime

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/messages/delivery"
	"github.com/meshnode/meshnode/rpc"
)

// Two checks guard each way in which a user reaches an entity. The policy checks names and keys, and needs no state:
// the node's server applies it to the called key, and checkCaller to the rest of the request. The kind's Authorize checks
// the state: Run.authorize applies it before each handler, and checkAccess where no handler runs.

// Access is a question to Authorize.
type Access struct {
	Users   []rpc.Identity
	Method  string // without the kind
	Request any    // as the method's handler gets it; nil if there is no handler
	Exists  bool
	Via     string // for a participant, the full name of its transaction's method
}

// checkCaller refuses a request that its caller may not make, whatever the entity's state. It precedes any loan.
func (k *Kind) checkCaller(m *Method, caller *rpc.Identity, key string, req any, isMessage bool) error {
	if caller.Role == rpc.RoleAdmin {
		return nil
	}
	name := m.Spec.Name()
	var err error
	switch {
	case m.Internal && !dispatch.IsApp(*caller):
		err = delivery.ErrInternal(name)
	case caller.Role == rpc.RoleUser && isMessage && m.Query:
		err = visibility.Errorf(rpc.PermissionDenied, "%s is a query, so a user cannot send it a message; call it instead", name)
	default:
		err = k.checkPolicy(m, caller, key, req)
	}
	if err == nil && k.cfg.CheckRequest != nil {
		err = k.cfg.CheckRequest(*caller, key, req)
	}
	if err != nil {
		k.stats.denied.Add(1)
	}
	return err
}

// checkPolicy applies the policy to what the server does not know: whether the method writes, and the keys of its
// participants. newTransaction reports invalid ones.
func (k *Kind) checkPolicy(m *Method, caller *rpc.Identity, key string, req any) error {
	enforcer := k.host.env.Policy
	mayWriteAnonymously := !m.Query && enforcer.AdmitsAnonymous()
	needsCheck := len(m.Participants) > 0 || mayWriteAnonymously
	if !needsCheck || !enforcer.Restricts(*caller) {
		return nil
	}
	use := policy.Use{Method: m.Spec.Name(), Key: key, Writes: !m.Query}
	for _, p := range m.Participants {
		keys, _ := m.KeysOf(req, p)
		for _, other := range keys[:min(len(keys), maxListed)] {
			if isOwn := p.Kind == k.cfg.Name && other == key; !isOwn {
				use.Participants = append(use.Participants, other)
			}
		}
	}
	return enforcer.CheckUse(*caller, use)
}

// authorizer returns the kind's Authorize, or nil. An app that has not announced its methods may have one.
func (k *Kind) authorizer() *Method { return k.declared.Load().authorizer() }

// Access returns what Authorize must admit before the run's handler starts, or nil unless its caller is a user.
func (r *Run) Access(req any) *Access {
	info := r.Info()
	if info.Caller.Role != rpc.RoleUser || r.preauthorized {
		return nil
	}
	access := r.accessTo(info.Method, req, []rpc.Identity{info.Caller})
	if r.isParticipant() {
		access.Via = r.txn.parent.Info().Method
	}
	return access
}

func (r *Run) accessTo(method string, req any, users []rpc.Identity) *Access {
	return &Access{Users: users, Method: strings.TrimPrefix(method, r.Kind()+"."), Request: req, Exists: r.input.Data != nil}
}

// authorize asks Authorize about the run's call, on the state that its handler will get.
func (r *Run) authorize(req any) error {
	if r.Info().Caller.Role != rpc.RoleUser || r.preauthorized {
		return nil
	}
	m := r.call.kind.authorizer()
	if m == nil || m.Inline {
		return nil
	}
	verdicts, err := r.decide(m, r.Access(req))
	switch {
	case err != nil:
		return r.refuse(err)
	case verdicts[0] == entityrpc.Denied:
		return r.Deny()
	case verdicts[0] != entityrpc.Admitted:
		return r.refuse(verdicts[0].Err(r.Info().Method, r.Key()))
	}
	return nil
}

// decide is Method.Decide, during which the run is a query's.
func (r *Run) decide(m *Method, access *Access) ([]entityrpc.Verdict, error) {
	r.mu.Lock()
	r.authorizing = true
	r.mu.Unlock()
	verdicts, err := m.Decide(r, access)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.authorizing = false
	switch {
	case r.effectInQuery:
		return nil, rpc.Errorf(rpc.Internal, "%s is a query, so it must have no effects", m.Spec.Name())
	case err == nil && len(verdicts) != len(access.Users):
		return nil, rpc.Errorf(rpc.Internal, "%s has given %d verdicts for %d users", m.Spec.Name(), len(verdicts), len(access.Users))
	}
	if slices.Contains(verdicts, entityrpc.Undecided) {
		r.UseUntracked() // The failure may pass.
	}
	return verdicts, err
}

// IsAuthorizing reports whether the runtime has called Authorize, and waits for it.
func (r *Run) IsAuthorizing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.authorizing
}

// Delegator returns the caller for whom the handler may act. It fails for a timer, an outcome, or another handler's
// request: a user may have caused those, but the checks for that user would silently be skipped.
func (r *Run) Delegator() (rpc.Identity, error) {
	r.UseCaller()
	caller := r.Info().Caller
	switch {
	case r.IsAuthorizing():
		return rpc.Identity{}, rpc.Errorf(rpc.FailedPrecondition, "Authorize cannot act as its caller; pass the caller's name in the request")
	case caller.Member, dispatch.IsApp(caller):
		return rpc.Identity{}, rpc.Errorf(rpc.FailedPrecondition, "%s cannot act as its caller, which is the app or a node; "+
			"do that in the handler that the user calls, or only if the caller has the role user", r.Info().Method)
	}
	return caller, nil
}

// ContextFor returns the context in which Authorize decides about a user.
func (r *Run) ContextFor(user *rpc.Identity) context.Context {
	of := r.Info()
	if of.Caller == *user {
		return r
	}
	info := rpc.Info{Method: of.Method, Caller: *user, Peer: of.Peer, Keyed: true, Partition: of.Partition, Failover: of.Failover}
	ctx, _ := rpc.WithInfo(r, info, r.Key())
	return ctx
}

// VerdictOf converts the results of Authorize for one of several users. An error that means "no" denies, and any other
// is logged. One that a retry may resolve is returned too, to end the whole question.
func (r *Run) VerdictOf(admitted bool, err error) (entityrpc.Verdict, error) {
	switch code := rpc.CodeOf(err); {
	case err == nil && admitted:
		return entityrpc.Admitted, nil
	case err == nil, code == rpc.PermissionDenied, code == rpc.Unauthenticated, code == rpc.NotFound:
		return entityrpc.Denied, nil
	case r.Err() != nil, rpc.NotExecuted(err) && dispatch.IsTransient(code), inbound.Of(r.Info()).Refused(), inbound.Of(r.Info()).Shed():
		return entityrpc.Undecided, err
	}
	r.call.kind.log.Warn().Err(err).Str("kind", r.Kind()).Msg("Authorize failed; the user is not admitted until it succeeds")
	return entityrpc.Undecided, nil
}

// Deny returns the error for a run whose caller Authorize has not admitted.
func (r *Run) Deny() error {
	r.call.kind.stats.denied.Add(1)
	return r.refuse(entityrpc.Denied.Err(r.Info().Method, r.Key()))
}

// refuse makes err the outcome of the run's whole call, and keeps that from being stored.
func (r *Run) refuse(err error) error {
	if r.isParticipant() {
		r = r.txn.parent
		r.txn.fatal = err
	}
	r.refused = true
	return err
}

func (k *Kind) checkAccessMethod() *Method {
	return &Method{
		Spec:     k.builtin.checkAccess,
		Query:    true,
		NewReply: func() any { return new(entityrpc.Verdicts) },
		Handle:   func(r *Run, req any) (any, error) { return r.checkAccess(req.(*entityrpc.AccessRequest)) },
	}
}

// checkAccess serves entityrpc.CheckAccess.
func (r *Run) checkAccess(req *entityrpc.AccessRequest) (_ *entityrpc.Verdicts, err error) {
	k := r.call.kind
	access := r.accessTo(req.Method, nil, req.Users)
	if req.Message {
		if access.Request, err = k.checkMessage(r.Key(), req); err != nil {
			return nil, err
		}
	}
	m := k.authorizer()
	if m == nil {
		return &entityrpc.Verdicts{Users: slices.Repeat([]entityrpc.Verdict{entityrpc.Admitted}, len(req.Users))}, nil
	}
	verdicts, err := r.decide(m, access)
	return &entityrpc.Verdicts{Users: verdicts, ReadOthers: r.madeCalls.Load()}, visibility.Hide(err)
}

// checkMessage is checkCaller for a message that is not stored yet. It returns the decoded request.
func (k *Kind) checkMessage(key string, req *entityrpc.AccessRequest) (any, error) {
	m := k.methodNamed(req.Method)
	if m == nil || len(req.Users) != 1 {
		return nil, rpc.Errorf(rpc.Unimplemented, "%s has no method %.128q", k.cfg.Name, req.Method)
	}
	decoded, err := m.Spec.Request().Decode(req.Request)
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "the request of %s: %s", req.Method, rpc.AsError(err).Message)
	}
	return decoded, k.checkCaller(m, &req.Users[0], key, decoded, true)
}

// methodNamed returns the method or query with a full name, or nil if the kind cannot have it.
func (k *Kind) methodNamed(name string) *Method {
	spec, err := dispatch.Untyped(name)
	if err != nil || spec.Service() != k.cfg.Name {
		return nil
	}
	if m, ok := k.host.methods.Load(name); ok {
		return m.(*Method)
	}
	kind := k.Describe()
	if _, declared := kind.Find(name); k.cfg.AnyMethod == nil || !declared && len(kind.Methods) > 0 {
		return nil
	}
	return k.cfg.AnyMethod(spec)
}

// timeoutOf returns the timeout of a method that the runtime calls by itself.
func (k *Kind) timeoutOf(name string) time.Duration {
	declared, _ := new(k.Describe()).Find(name)
	return cmp.Or(declared.Timeout, k.host.env.CallTimeout)
}
