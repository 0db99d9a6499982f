package runtime

import (
	"context"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/entities/access/usage"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/rpc"
)

// resultOverhead is about what the store needs for a call's result beside its key and its reply, in bytes.
const resultOverhead = 128

// chargeResult counts the outcome that the call is about to store, if its caller is a user.
func (c *call) chargeResult() error {
	k := c.kind
	if c.Info.Caller.Role != rpc.RoleUser || !c.machine.record || !k.cfg.Durable {
		return nil
	}
	outcome := &c.run.effects.Outcome
	bytes := resultOverhead + len(c.Key) + len(outcome.Reply)
	if outcome.Err != nil {
		bytes += len(outcome.Err.Message) + len(outcome.Err.Detail)
	}
	if bytes <= int(c.charged) {
		return nil
	}

	lifetime := k.host.retention
	if !c.ID.Explicit() {
		lifetime = c.ID.Expires.Sub(k.backend.Now())
	}
	if err := k.host.usage.ChargeFor(c, c.Info.Caller.Name, bytes-int(c.charged), lifetime); err != nil {
		return c.run.refuse(err)
	}
	c.charged = int32(bytes)
	return nil
}

// Charge counts bytes that the run stores for its caller, if that is a user. The handler must return its error.
func (r *Run) Charge(bytes int, h usage.Holding) error {
	caller := &r.Info().Caller
	if caller.Role != rpc.RoleUser {
		return nil
	}
	if err := r.call.kind.host.usage.Charge(r, caller.Name, bytes, h); err != nil {
		return r.refuse(r.withoutRedelivery(err))
	}
	return nil
}

// withoutRedelivery makes the quota's error final if the run delivers a message. While that waited for room, it would
// block the messages of other users.
func (r *Run) withoutRedelivery(err error) error {
	if r.isParticipant() {
		r = r.txn.parent
	}
	if err != nil && r.call.machine.message {
		return rpc.AsError(err).After(rpc.NeverRetry)
	}
	return err
}

func (h *Host) serveUsage(ctx context.Context, req *admin.UserUsageRequest) (*admin.UserUsageReply, error) {
	ctx, cancel := context.WithTimeout(ctx, TimeLeft(ctx)/2)
	defer cancel()
	return h.usage.Report(ctx, req), nil
}

func (h *Host) collectUsage(s *metrics.Sink) {
	s.Family("meshnode_user_storage_refused_total", "Calls and messages refused because their user has reached the quota of stored bytes. 'meshnode user top' names the users.")
	s.Counter(h.usage.Refused.Load())
}
