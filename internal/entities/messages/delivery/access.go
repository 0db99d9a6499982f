package delivery

import (
	"cmp"
	"context"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/access/usage"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// ErrInternal returns the error for a caller who may not use an internal method.
func ErrInternal(method string) error {
	return visibility.Errorf(rpc.PermissionDenied, "%s is internal, so only the app's handlers, its timers and operators can call it", method)
}

// checkSender refuses a message whose delivery would be refused, so that it does not become a dead letter. The delivery
// checks it again, because access may change meanwhile.
func (s *service) checkSender(ctx context.Context, sender *rpc.Identity, m *messages.Message) error {
	if sender == nil || sender.Role == rpc.RoleAdmin {
		return nil
	}
	if err := s.policy.CheckUse(*sender, policy.Use{Method: m.Method, Key: m.Key, Send: true}); err != nil {
		return err
	}
	kind := s.catalog.KindOf(ctx, m.Method)
	if declared, _ := kind.Find(m.Method); declared.Internal && !dispatch.IsApp(*sender) {
		return ErrInternal(m.Method)
	}
	if sender.Role != rpc.RoleUser || kind == nil || len(m.Body) > maxUserBody { // ChargeUser rejects an oversized body.
		return nil
	}

	req := &entityrpc.AccessRequest{Users: []rpc.Identity{*sender}, Method: m.Method, Message: true, Request: m.Body}
	verdicts, err := entityrpc.CheckAccess(kind.Name).Call(ctx, dispatch.IsolatedCaller{Caller: s.caller}, req, rpc.Key(m.Key))
	if err != nil {
		return err
	}
	return verdicts.Err(m.Method, m.Key)
}

// ChargeUser counts a message that is about to be stored for a user, or fails if it exceeds their limits. Until it is
// delivered, it counts with the largest reply that it can get.
func ChargeUser(ctx context.Context, ledger *usage.Ledger, c *storeclient.Client, user string, m *store.Message) error {
	if len(m.Body) > maxUserBody || m.Delay > maxUserDelay {
		return visibility.Errorf(rpc.InvalidArgument, "a user's message has at most %d bytes, and a delay of at most %v", maxUserBody, maxUserDelay)
	}
	read := store.Read{Type: store.ReadMessage, Entity: m.Target, ID: m.ID}
	measure := func(ctx context.Context, _ int) (int, error) {
		v, err := c.Load(ctx, read)
		if v.Message == nil {
			return 0, err
		}
		return chargedSize(v.Message), nil
	}
	id := m.ID + " " + m.Target.Kind + " " + m.Target.Key
	return ledger.Charge(ctx, user, chargedSize(m), usage.Holding{ID: id, Measure: measure})
}

func chargedSize(m *store.Message) int {
	size := len(m.Target.Key) + len(m.Header) + len(m.Body) + len(m.Error)
	if cmp.Or(m.Status, store.Pending) == store.Pending {
		return size + maxUserReply
	}
	return size + len(m.Reply)
}

// maxReply returns the queuerpc.Receipt.MaxReply of the message.
func (h *Header) maxReply() int {
	if h.Caller != nil && h.Caller.Role == rpc.RoleUser {
		return maxUserReply
	}
	return 0
}
