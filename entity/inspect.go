package entity

import (
	"context"
	"iter"
	"time"

	"github.com/meshnode/meshnode/internal/delivery"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Summary describes a stored entity.
type Summary struct {
	Key     string `json:"key"`
	Version uint64 `json:"version"` // see Context.Version
	Schema  uint32 `json:"schema"`  // see Schema
}

// Details is a stored entity with its timers.
type Details struct {
	Summary
	State  []byte      `json:"state"`  // MessagePack; decode it with rpc.Decode
	Timers []TimerInfo `json:"timers"` // the oldest 1,000
}

// TimerInfo describes a timer of a stored entity.
type TimerInfo struct {
	ID       string    `json:"id"` // for package queue
	Name     string    `json:"name"`
	Method   string    `json:"method"`
	Due      time.Time `json:"due"`                // on the store's clock
	Schedule string    `json:"schedule,omitempty"` // empty unless the timer is periodic
	Error    string    `json:"error,omitempty"`    // of the latest attempt
	Dead     bool      `json:"dead,omitempty"`     // the timer is a dead letter
}

type (
	listRequest struct {
		Prefix string `json:"prefix"`
		From   string `json:"from"`  // the Next of the previous page
		Limit  int    `json:"limit"` // 0 means pageSize, which is also the maximum
	}
	listReply struct {
		Entities []Summary `json:"entities"`
		Next     string    `json:"next"` // empty on the last page
	}
)

const pageSize = 1000

func (k *kind) lister() rpc.Method[listRequest, listReply] {
	return rpc.NewMethod[listRequest, listReply](k.name+".ListStates", rpc.Idempotent())
}

func (k *kind) inspector() rpc.Method[struct{}, Details] {
	return rpc.NewMethod[struct{}, Details](k.name+".InspectState", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
}

// List iterates over the stored entities of a durable kind whose keys start with prefix, in
// bytewise order of their keys. It reads pages of 1,000, so the result is not a snapshot. It stops
// after an error. Non-Go clients call the method KIND.ListStates.
func (k Kind[S]) List(ctx context.Context, c rpc.Caller, prefix string) iter.Seq2[Summary, error] {
	return func(yield func(Summary, error) bool) {
		for req := (listRequest{Prefix: prefix}); ; {
			page, err := k.lister().Call(ctx, c, &req, rpc.Key(prefix)) // any key leads to a node that serves the kind
			if err != nil {
				yield(Summary{}, err)
				return
			}
			for _, e := range page.Entities {
				if !yield(e, nil) {
					return
				}
			}
			if req.From = page.Next; req.From == "" {
				return
			}
		}
	}
}

// Inspect returns the stored state and timers of a durable entity, without decoding the state or
// running a handler. The error is NotFound if the entity does not exist. The caller needs
// rpc.RoleAdmin. Non-Go clients call the method KIND.InspectState with the entity's key.
func (k Kind[S]) Inspect(ctx context.Context, c rpc.Caller, key string) (*Details, error) {
	return k.inspector().Call(ctx, c, nil, rpc.Key(key))
}

func (r *registry) list(ctx context.Context, req *listRequest) (*listReply, error) {
	limit := req.Limit
	if limit <= 0 || limit > pageSize {
		limit = pageSize
	}
	records, err := r.host.store.Scan(ctx, store.ScanQuery{Kind: r.name, Prefix: req.Prefix, From: req.From, Limit: limit})
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	page := &listReply{Entities: make([]Summary, len(records))}
	for i, record := range records {
		page.Entities[i] = Summary{record.Entity.Key, uint64(record.Version), record.Schema}
	}
	if len(records) == limit {
		page.Next = records[limit-1].Entity.Key + "\x00"
	}
	return page, nil
}

func (r *registry) inspect(ctx context.Context, _ *struct{}) (*Details, error) {
	info, err := r.admit(ctx)
	if err != nil {
		return nil, err
	}
	id := store.EntityID{Kind: r.name, Key: info.Key()}
	v, err := r.host.store.Load(ctx, store.Read{Entity: id})
	var timers []store.Message
	if err == nil {
		timers, err = r.host.store.Messages(ctx, store.MessageQuery{Target: &id, Timers: true, Limit: pageSize})
	}
	switch {
	case err != nil:
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	case v.Record.Version == 0:
		return nil, rpc.Errorf(rpc.NotFound, "%s %.128q does not exist", r.name, id.Key)
	}
	details := &Details{Summary: Summary{id.Key, uint64(v.Record.Version), v.Record.Schema}, State: v.Record.State, Timers: []TimerInfo{}}
	for _, m := range timers {
		var header delivery.Header
		_ = rpc.Decode(m.Header, &header) // show the rest of a damaged timer
		details.Timers = append(details.Timers, TimerInfo{m.ID, m.Timer, m.Method, m.Due, header.Schedule, m.Error, m.Status == store.Dead})
	}
	return details, nil
}
