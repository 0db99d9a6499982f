package entity

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/delivery"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Summary describes an entity.
type Summary struct {
	Key     string `json:"key"`
	Version uint64 `json:"version"` // see Context.Version
	Schema  uint32 `json:"schema"`  // see Schema; List reports 0 for an in-memory kind
}

// Details is an entity with its state and timers.
type Details struct {
	Summary
	State  []byte      `json:"state"`  // MessagePack for rpc.Decode, or JSON if an app serves the kind
	Timers []TimerInfo `json:"timers"` // the oldest 1,000
}

// TimerInfo describes a timer of an entity.
type TimerInfo struct {
	ID       string    `json:"id"` // for package queue, if the kind is durable
	Name     string    `json:"name"`
	Method   string    `json:"method"`
	Due      time.Time `json:"due"`                // on the store's clock, if the kind is durable
	Schedule string    `json:"schedule,omitempty"` // empty unless the timer is periodic
	Error    string    `json:"error,omitempty"`    // of the latest attempt
	Dead     bool      `json:"dead,omitempty"`     // the timer is a dead letter
}

// List iterates over the entities whose keys start with prefix, in bytewise order of their keys. It
// reads pages of 1,000, so the result is not a snapshot. It stops after an error. For an in-memory
// kind, each page scans the entities of all nodes, and omits those that are being handed off.
func (k Kind[S]) List(ctx context.Context, c rpc.Caller, prefix string) iter.Seq2[Summary, error] {
	return func(yield func(Summary, error) bool) {
		for req := (entityrpc.ListRequest{Prefix: prefix}); ; {
			page, err := k.builtin.List.Call(ctx, c, &req, rpc.Key(prefix)) // any key leads to a node that serves the kind
			if err != nil {
				yield(Summary{}, err)
				return
			}
			for _, e := range page.Entities {
				if !yield(Summary(e), nil) {
					return
				}
			}
			if req.From = page.Next; req.From == "" {
				return
			}
		}
	}
}

// Inspect returns the state and timers of an entity, without running a handler. The error is
// NotFound if the entity does not exist. The caller needs rpc.RoleAdmin.
func (k Kind[S]) Inspect(ctx context.Context, c rpc.Caller, key string) (*Details, error) {
	d, err := k.builtin.Inspect.Call(ctx, c, nil, rpc.Key(key))
	if err != nil {
		return nil, err
	}
	details := &Details{Summary: Summary(d.Summary), State: d.State, Timers: make([]TimerInfo, len(d.Timers))}
	for i, t := range d.Timers {
		details.Timers[i] = TimerInfo(t)
	}
	return details, nil
}

// Delete removes an entity like Context.Forget, but without decoding its state. Use it for a state
// that no handler can load. Deleting a nonexistent entity is not an error. The caller needs
// rpc.RoleAdmin.
func (k Kind[S]) Delete(ctx context.Context, c rpc.Caller, key string) error {
	_, err := k.builtin.Delete.Call(ctx, c, nil, rpc.Key(key))
	return err
}

// serveBuiltins registers the methods of entityrpc.Methods.
func (r *registry) serveBuiltins() {
	n, m := r.host.node, &r.builtin
	m.Keys.Handle(n, r.keys)
	m.List.Handle(n, r.list)
	m.Watch.Handle(n, r.watch)
	if r.durable {
		m.Inspect.Handle(n, r.inspectStored)
	} else {
		m.Inspect.Handle(mailboxRegistrar{n}, r.inspectInMemory)
	}
	handleStateless(r, m.Delete, func(c *Context, _ *struct{}) error {
		c.forget = c.timer == nil || r.expiry() > 0 // an app may have dropped the option
		return nil
	})
	handleStateless(r, m.DeleteTimer, func(c *Context, req *entityrpc.TimerRequest) error {
		err := checkTimerName(req.Name)
		if err == nil {
			c.CancelTimer(req.Name)
		}
		return err
	})
}

// handleStateless serves a method that takes its turn in the mailbox, but needs no decoded state.
func handleStateless[Req any](r *registry, m rpc.Method[Req, struct{}], fn func(*Context, *Req) error) {
	if r.durable {
		r.handleDurable(&durableMethod{
			spec: m.Spec(), stateless: true, zeroReply: func() any { return new(struct{}) },
			run: func(c *Context, _, req any) (any, error) { return new(struct{}), fn(c, req.(*Req)) },
		})
		return
	}
	m.Handle(mailboxRegistrar{r.host.node}, func(ctx context.Context, req *Req) (*struct{}, error) {
		c, err := r.begin(ctx, queuedOf(ctx))
		if c == nil || err != nil {
			return nil, err
		}
		err = fn(c, req)
		c.apply(err == nil)
		return nil, err
	})
}

func (r *registry) list(ctx context.Context, req *entityrpc.ListRequest) (page *entityrpc.Page, err error) {
	if err := extension.Of(r.host.node).Policy.CheckCaller(ctx, r.builtin.List.Name(), req.Prefix); err != nil {
		return nil, err
	}
	if req.Limit <= 0 || req.Limit > entityrpc.PageSize {
		req.Limit = entityrpc.PageSize
	}
	page = &entityrpc.Page{Entities: []entityrpc.Summary{}}
	switch {
	case r.durable:
		err = r.listStored(ctx, req, page)
	case req.Local:
		r.listLocal(req, page)
	default:
		err = r.listMembers(ctx, *req, page)
	}
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%s", rpc.AsError(err).Message)
	}
	if len(page.Entities) == req.Limit {
		page.Next = page.Entities[req.Limit-1].Key + "\x00"
	}
	return page, nil
}

func (r *registry) listStored(ctx context.Context, req *entityrpc.ListRequest, page *entityrpc.Page) error {
	records, err := r.host.store.Scan(ctx, store.ScanQuery{Kind: r.name, Prefix: req.Prefix, From: req.From, Limit: req.Limit})
	for _, record := range records {
		page.Entities = append(page.Entities, entityrpc.Summary{Key: record.Entity.Key, Version: uint64(record.Version), Schema: record.Schema})
	}
	return err
}

func (r *registry) listLocal(req *entityrpc.ListRequest, page *entityrpc.Page) {
	for _, sh := range r.ownedShards(0) {
		sh.each(func(e *entity) {
			if e.key >= req.From && strings.HasPrefix(e.key, req.Prefix) {
				page.Entities = append(page.Entities, entityrpc.Summary{Key: e.key})
			}
		})
		if len(page.Entities) > 2*entityrpc.PageSize {
			keepFirst(page, req.Limit)
		}
	}
	keepFirst(page, req.Limit)
}

func (r *registry) listMembers(ctx context.Context, req entityrpc.ListRequest, page *entityrpc.Page) error {
	req.Local = true
	for _, m := range r.host.node.TableOf(r.name).Members() {
		part, err := r.builtin.List.Call(ctx, dispatch.IsolatedCaller{Caller: r.host.node}, &req, rpc.Peer(m.Name))
		if err != nil {
			return err
		}
		page.Entities = append(page.Entities, part.Entities...)
		keepFirst(page, req.Limit)
	}
	return nil
}

// keepFirst reduces a page to its lowest distinct keys, in order.
func keepFirst(page *entityrpc.Page, limit int) {
	slices.SortFunc(page.Entities, func(a, b entityrpc.Summary) int { return cmp.Compare(a.Key, b.Key) })
	page.Entities = slices.Compact(page.Entities)
	page.Entities = page.Entities[:min(len(page.Entities), limit)]
}

func newDetails(summary entityrpc.Summary, state []byte) *entityrpc.Details {
	d := &entityrpc.Details{Summary: summary, State: state, Timers: []entityrpc.Timer{}}
	if d.JSON = isDocument(state); d.JSON {
		d.State = document(state).json()
	}
	return d
}

func (r *registry) errNotFound(key string) error {
	return rpc.Errorf(rpc.NotFound, "%s %.128q does not exist", r.name, key)
}

func (r *registry) inspectStored(ctx context.Context, _ *struct{}) (*entityrpc.Details, error) {
	info, err := r.admit(ctx)
	if err != nil {
		return nil, err
	}
	id := store.EntityID{Kind: r.name, Key: info.Key()}
	v, err := r.host.store.Load(ctx, store.Read{Entity: id})
	var timers []store.Message
	if err == nil {
		timers, err = r.host.store.Messages(ctx, store.MessageQuery{Target: &id, Timers: true, Limit: entityrpc.PageSize})
	}
	switch {
	case err != nil:
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	case v.Record.Version == 0:
		return nil, r.errNotFound(id.Key)
	}
	_, state := splitPosition(v.Record.State)
	d := newDetails(entityrpc.Summary{Key: id.Key, Version: uint64(v.Record.Version), Schema: v.Record.Schema}, state)
	for _, m := range timers {
		var header delivery.Header
		_ = rpc.Decode(m.Header, &header) // show the rest of a damaged timer
		d.Timers = append(d.Timers, entityrpc.Timer{
			ID: m.ID, Name: m.Timer, Method: m.Method, Due: r.host.store.ToWall(m.Due), Schedule: header.Schedule, Error: m.Error, Dead: m.Status == store.Dead,
		})
	}
	return d, nil
}

func (r *registry) inspectInMemory(ctx context.Context, _ *struct{}) (*entityrpc.Details, error) {
	c, err := r.begin(ctx, queuedOf(ctx))
	if c == nil || err != nil {
		return nil, err
	}
	e := c.entity
	state, schema := e.raw, e.schema
	if e.state != nil {
		if state, err = r.encodeGuarded(nil, e.state); err != nil {
			return nil, rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be encoded: %s", r.name, e.key, rpc.AsError(err).Message)
		}
		schema = r.schemaOf(e.state)
	}
	if state == nil {
		return nil, r.errNotFound(e.key)
	}
	d := newDetails(entityrpc.Summary{Key: e.key, Schema: schema}, state)
	c.sh.mu.Lock()
	defer c.sh.mu.Unlock()
	timers := e.timers.records()
	for _, t := range timers[:min(len(timers), entityrpc.PageSize)] {
		d.Timers = append(d.Timers, entityrpc.Timer{ID: t.ID, Name: t.Name, Method: t.Method, Due: t.Due, Schedule: t.Schedule})
	}
	return d, nil
}
