package auth

import (
	"context"
	"net/http"
	"time"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/quota"
	"github.com/meshnode/meshnode/rpc"
)

// Principal is the authenticated sender of a request.
//
// Invariant: it has a role, and is never a cluster member, even with a member's certificate.
type Principal struct {
	rpc.Identity
	Owner   quota.Owner
	Expires time.Time // of the certificate or JWT that has authenticated it, or zero

	token     *activeToken    // nil if no token has authenticated it
	policy    Policy          // nil unless it is a user
	whileOpen context.Context // nil unless it has its role from an open listener
}

func (p *Principal) IsUser() bool { return p.Role == rpc.RoleUser }

// Redact returns err as p may see it.
func (p *Principal) Redact(err error) error {
	if p.IsUser() {
		return problem.Redact(err)
	}
	return err
}

// RefuseMetricsOnly fails if p's token is limited to the metrics.
func (p *Principal) RefuseMetricsOnly() error {
	if p.token != nil && p.token.MetricsOnly {
		return problem.New(http.StatusForbidden, "the role metrics allows only /metrics")
	}
	return nil
}

// Require fails with PermissionDenied, naming action, if p has a lower role than need. It is
// for the gateway's own actions; mesh calls are authorized by the node that serves them.
func (p *Principal) Require(need rpc.Role, action string) error {
	if p.Role >= need {
		return nil
	}
	err := rpc.Errorf(rpc.PermissionDenied, "%s requires the role %s; %s has the role %s", action, need, p.Identity, p.Role)
	return problem.NotExecuted(err)
}

// WhileValid returns a context that is canceled when the credential is revoked or expires.
func (p *Principal) WhileValid(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopWatching := p.AfterInvalid(cancel)
	return ctx, func() {
		stopWatching()
		cancel()
	}
}

// AfterInvalid runs f on its own goroutine when the credential is revoked or expires, or its user is blocked.
func (p *Principal) AfterInvalid(f func()) (stop func() bool) {
	stopExpiry := p.afterExpiry(f)
	if p.policy == nil {
		return stopExpiry
	}
	stopBlock := p.policy.AfterBlock(p.Name, f)
	return func() bool {
		stopBlock()
		return stopExpiry()
	}
}

func (p *Principal) afterExpiry(f func()) (stop func() bool) {
	switch {
	case p.token != nil:
		return context.AfterFunc(p.token.ctx, f)
	case p.whileOpen != nil:
		return context.AfterFunc(p.whileOpen, f)
	case !p.Expires.IsZero():
		return time.AfterFunc(time.Until(p.Expires), f).Stop
	}
	return func() bool { return false }
}
