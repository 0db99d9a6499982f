package runtime

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/rpc"
)

// serveBuiltins registers the methods of entityrpc.Methods. None of them decodes the state.
func (k *Kind) serveBuiltins() error {
	k.builtin.List.Handle(k.node, k.list)
	k.builtin.Inspect.Handle(k.node, k.maxBody, k.inspect)
	k.builtin.InspectRows.Handle(k.node, k.maxBody, k.inspectRows)
	k.builtin.Find.Handle(k.node, k.find)
	k.builtin.Watch.Handle(k.node, k.watch)
	handle := func(spec *rpc.Spec, fn func(*Run, any) (any, error)) error {
		return k.node.Register(k.handler(&Method{Spec: spec, NewReply: func() any { return new(struct{}) }, Handle: fn}))
	}
	return errors.Join(handle(k.builtin.Delete.Spec(), k.delete), handle(k.builtin.DeleteTimer.Spec(), func(r *Run, req any) (any, error) {
		return new(struct{}), r.SetTimer(backend.Timer{Name: req.(*entityrpc.TimerRequest).Name})
	}))
}

// delete also serves the expiry timer. That may be outdated: the option may have been removed, or a node
// without it may have written the entity since. Only a durable entity's version tells when that was.
func (k *Kind) delete(r *Run, _ any) (any, error) {
	if k.cfg.CheckDelete != nil {
		if err := k.cfg.CheckDelete(r); err != nil {
			return nil, err
		}
	}
	expire := k.declared.Load().Expire
	switch left := time.UnixMicro(int64(r.input.Version)).Add(expire).Sub(k.backend.Now()); {
	case r.input.Tick == nil || expire > 0 && left <= 0:
		r.Delete()
	case expire > 0:
		r.expireIn(left)
	}
	return new(struct{}), nil
}

func pageLimit(requested int) int {
	if requested <= 0 {
		return entityrpc.PageSize
	}
	return min(requested, entityrpc.PageSize)
}

func (k *Kind) list(ctx context.Context, req *entityrpc.ListRequest) (*entityrpc.Page, error) {
	if err := extension.Of(k.node).Policy.CheckCaller(ctx, k.builtin.List.Name(), req.Prefix); err != nil {
		return nil, err
	}
	req.Limit = pageLimit(req.Limit)
	entities, err := k.backend.List(ctx, *req)
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%s", rpc.AsError(err).Message)
	}
	page := &entityrpc.Page{Entities: append([]entityrpc.Summary{}, entities...)}
	if len(entities) == req.Limit {
		page.Next = entities[req.Limit-1].Key + "\x00"
	}
	return page, nil
}

const (
	// A subscription compares its feed with the store at intervals that double from minFeedCheck to
	// maxFeedCheck. That finds the events which other nodes have committed: the previous owner soon
	// after a move, or a fallback owner.
	minFeedCheck, maxFeedCheck = 500 * time.Millisecond, 30 * time.Second
	// maxFeedRetries lets a new subscription wait for the store for about half a second.
	maxFeedRetries = 7
	// takeoverWatch is how long a fallback owner serves a subscription before it is routed again.
	takeoverWatch = 2 * time.Second
)

// watch serves a subscription for as long as this node serves the key.
func (k *Kind) watch(ctx context.Context, stream *rpc.ServerStream[entityrpc.WatchRequest, entityrpc.Event]) error {
	c := new(backend.Call)
	if err := k.admit(ctx, c); err != nil {
		return err
	}
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	sub, opened := k.feeds.Subscribe(c.Key), time.Now()
	defer sub.Close()
	for retries := 0; !k.backend.SyncFeed(c, sub) && !sub.HasReached(req.After); retries++ {
		if retries == maxFeedRetries || !durable.BackOff(ctx, retries) {
			return rpc.Errorf(rpc.Unavailable, "%s %.128q: %v", k.cfg.Name, c.Key, backend.ErrStoreTimeout)
		}
	}
	interval := minFeedCheck
	check := time.NewTimer(interval)
	defer check.Stop()
	for next, more := sub.Start(req.After), (<-chan struct{})(nil); ; next, more = sub.Next() {
		changed := k.node.Changed()
		if !k.Owns(c.Info.Partition) && (!c.Info.Failover || time.Since(opened) > takeoverWatch) {
			return rpc.Errorf(rpc.Unavailable, "%s %.128q has moved; subscribe again", k.cfg.Name, c.Key)
		}
		if more == nil {
			if err := stream.Send(&next); err != nil {
				return err
			}
			continue
		}
		select {
		case <-more:
		case <-changed:
		case <-check.C:
			k.backend.SyncFeed(c, sub)
			interval = min(2*interval, maxFeedCheck)
			check.Reset(interval)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
