package runtime

import (
	"cmp"
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/access/verdicts"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

// An app that runs Authorize inline decides the users of one question concurrently. Otherwise they take turns, so their
// questions are smaller.
const (
	maxInlineUsers     = 2000
	maxSequentialUsers = 64
)

func (k *Kind) newVerdicts() *verdicts.Table {
	return verdicts.New(verdicts.Config{Ask: k.askAboutSubscribers, MaxUsers: func() int {
		if m := k.authorizer(); m != nil && m.Inline {
			return maxInlineUsers
		}
		return maxSequentialUsers
	}})
}

// askAboutSubscribers implements verdicts.Config.Ask.
func (k *Kind) askAboutSubscribers(key string, failover bool, users []rpc.Identity) (*entityrpc.Verdicts, error) {
	ctx, cancel := context.WithTimeout(k.host.env.Lifetime, k.timeoutOf(k.cfg.Name+"."+entityrpc.AuthorizeName))
	defer cancel()
	ctx, _ = rpc.WithInfo(ctx, rpc.Info{
		Method:    k.builtin.checkAccess.Name(),
		Caller:    rpc.Identity{Name: k.node.Name(), Member: true, Role: rpc.RoleAdmin},
		Peer:      k.node.Name(),
		Keyed:     true,
		Partition: k.node.ClusterTable().Partition(key),
		Failover:  failover,
	}, key)
	req := &entityrpc.AccessRequest{Users: users, Method: k.builtin.watch.Name()}
	reply, err := dispatch.Guard(func() (any, error) { return k.serve(ctx, k.checkAccessMethod(), req) })
	if err != nil {
		k.log.Warn().Err(err).Str("kind", k.cfg.Name).Msg("Authorize failed; the subscriber gets no events until it succeeds")
		return nil, err
	}
	return reply.(*entityrpc.Verdicts), nil
}

// isGuarded reports whether Authorize applies to the subscriber. A deploy may change that.
func (w *watcher) isGuarded() bool { return w.ticket != nil && w.kind.authorizer() != nil }

// noteChanges makes the next verdicts cover all commits so far. It returns a channel that is closed at the next one, or nil.
func (w *watcher) noteChanges() (next <-chan struct{}) {
	if w.isGuarded() {
		w.changes, next = w.events.Changes()
	}
	return next
}

// authorize fails unless Authorize has admitted the subscriber within maxAge, and since noteChanges. Once the
// subscription is open, a failure of Authorize is Unavailable, so that it is opened and authorized again.
func (w *watcher) authorize(maxAge time.Duration) error {
	if !w.isGuarded() {
		return nil
	}
	verdict, err := w.ticket.Check(w.call, w.changes, maxAge)
	refusal := verdict.Err(w.call.Info.Method, w.call.Key)
	switch {
	case verdict == entityrpc.Denied:
		w.kind.stats.subscriptionsDenied.Add(1)
	case refusal != nil && (w.open || rpc.CodeOf(cmp.Or(err, refusal)) != rpc.Internal):
		return rpc.Errorf(rpc.Unavailable, "%s", rpc.AsError(refusal).Message)
	}
	return refusal
}

// authorizeIdle is authorize for a subscriber that is sent nothing. It returns a channel that fires when to call it again.
func (w *watcher) authorizeIdle() (again <-chan time.Time, _ error) {
	if !w.isGuarded() {
		return nil, nil
	}
	maxAge, _ := w.ticket.IdleAge()
	err := w.authorize(maxAge)
	_, left := w.ticket.IdleAge()
	return time.After(left), err
}
