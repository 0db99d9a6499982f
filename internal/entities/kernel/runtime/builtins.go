package runtime

import (
	"cmp"
	"context"
	"errors"

	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/rpc"
)

// keyChecking registers handlers that need no key, or that check it in Kind.admit.
type keyChecking struct{ rpc.Registrar }

func (r keyChecking) Register(h *rpc.Handler) error {
	inbound.CheckKeyItself(h)
	return r.Registrar.Register(h)
}

// builtinSpecs describes the built-in methods that a kind refers to while it serves calls.
type builtinSpecs struct{ list, find, watch, delete, visit, checkAccess *rpc.Spec }

func builtinSpecsOf(kind string) builtinSpecs {
	return builtinSpecs{
		list:        entityrpc.List(kind).Spec(),
		find:        entityrpc.Find(kind).Spec(),
		watch:       entityrpc.Watch(kind).Spec(),
		delete:      entityrpc.Delete(kind).Spec(),
		visit:       entityrpc.Visit(kind).Spec(),
		checkAccess: entityrpc.CheckAccess(kind).Spec(),
	}
}

// serveBuiltins registers the methods of package entityrpc. Only Visit, Edit and CheckAccess decode the state.
func (k *Kind) serveBuiltins() error {
	registrar := visibility.Hiding(keyChecking{k.node})
	entityrpc.List(k.cfg.Name).Handle(registrar, k.list)
	entityrpc.Inspect(k.cfg.Name).Handle(registrar, k.maxBody, k.inspect)
	entityrpc.InspectRows(k.cfg.Name).Handle(registrar, k.maxBody, k.inspectRows)
	entityrpc.Purge(k.cfg.Name).Handle(registrar, k.purge)
	entityrpc.Find(k.cfg.Name).Handle(registrar, k.find)
	entityrpc.Watch(k.cfg.Name).Handle(registrar, k.watch)
	entityrpc.Count(k.cfg.Name).Handle(registrar, k.count)
	entityrpc.Migrate(k.cfg.Name).Handle(registrar, k.migrate)
	k.serveWatches(registrar)
	if err := k.node.Register(k.handler(k.importMethod())); err != nil {
		return err
	}
	if err := cmp.Or(k.node.Register(k.handler(k.visitMethod())), k.node.Register(k.handler(k.checkAccessMethod()))); err != nil {
		return err
	}
	handle := func(spec *rpc.Spec, fn func(*Run, any) (any, error)) error {
		return k.node.Register(k.handler(&Method{Spec: spec, NewReply: func() any { return new(struct{}) }, Handle: fn}))
	}
	if err := handle(entityrpc.Edit(k.cfg.Name).Spec(), k.edit); err != nil {
		return err
	}
	return errors.Join(handle(k.builtin.delete, k.delete), handle(entityrpc.DeleteTimer(k.cfg.Name).Spec(), func(r *Run, req any) (any, error) {
		return new(struct{}), r.SetTimer(backend.Timer{Name: req.(*entityrpc.TimerRequest).Name})
	}))
}

// delete also serves the expiry timer.
func (k *Kind) delete(r *Run, _ any) (any, error) {
	if k.cfg.CheckDelete != nil {
		if err := k.cfg.CheckDelete(r); err != nil {
			return nil, err
		}
	}
	if r.input.Tick != nil {
		return new(struct{}), r.expire()
	}
	r.Delete()
	return new(struct{}), nil
}

func pageLimit(requested int) int {
	if requested <= 0 {
		return entityrpc.PageSize
	}
	return min(requested, entityrpc.PageSize)
}

func (k *Kind) list(ctx context.Context, req *entityrpc.ListRequest) (*entityrpc.Page, error) {
	if err := k.host.env.Policy.CheckCaller(ctx, k.builtin.list.Name(), req.Prefix); err != nil {
		return nil, err
	}
	if err := k.checkSearch(ctx); err != nil {
		return nil, err
	}
	req.Limit = pageLimit(req.Limit)
	if s := k.newSearch(ctx); s.authorizes {
		return s.list(*req)
	}
	entities, err := k.listPage(ctx, *req)
	if err != nil {
		return nil, err
	}
	page := &entityrpc.Page{Entities: append([]entityrpc.Summary{}, entities...)}
	if len(entities) == req.Limit {
		page.Next = entities[req.Limit-1].Key + "\x00"
	}
	return page, nil
}

func (k *Kind) listPage(ctx context.Context, req entityrpc.ListRequest) ([]entityrpc.Summary, error) {
	entities, err := k.backend.List(ctx, req)
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%s", rpc.AsError(err).Message)
	}
	return entities, nil
}
