package faultstore

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// Skew returns a view of inner whose clock is ahead by offset, which may be negative. A store has
// one clock, so all nodes must share the view. Versions still follow the clock of inner.
func Skew(inner store.Store, offset time.Duration) store.Store {
	return skewed{inner, offset.Truncate(time.Microsecond)}
}

type skewed struct {
	store.Store
	offset time.Duration
}

// shift adds offset to the times that are set.
func shift(offset time.Duration, times ...*time.Time) {
	for _, t := range times {
		if !t.IsZero() {
			*t = t.Add(offset)
		}
	}
}

func (s skewed) shiftMessage(m *store.Message) { shift(s.offset, &m.Due, &m.Created, &m.NextAttempt) }

func (s skewed) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	values, err := s.Store.Load(ctx, reads)
	return cloneEach(values, func(v *store.Value) {
		shift(s.offset, &v.Now)
		if v.Result != nil {
			shift(s.offset, &v.Result.Expires)
		}
		if v.Message != nil {
			s.shiftMessage(v.Message)
		}
	}), err
}

func (s skewed) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	outcomes, err := s.Store.Commit(ctx, cloneEach(txns, func(t *store.Txn) {
		t.Changes = cloneEach(t.Changes, func(c *store.Change) {
			c.Results = cloneEach(c.Results, func(r *store.Result) { shift(-s.offset, &r.Expires) })
		})
		t.Send = cloneEach(t.Send, func(m *store.Message) { shift(-s.offset, &m.Due) })
	}))
	return cloneEach(outcomes, func(o *store.Outcome) { shift(s.offset, &o.Now) }), err
}

func (s skewed) Claim(ctx context.Context, r store.ClaimRequest) (store.Claims, error) {
	c, err := s.Store.Claim(ctx, r)
	shift(s.offset, &c.Next, &c.Now)
	c.Messages = cloneEach(c.Messages, s.shiftMessage)
	return c, err
}

func (s skewed) Messages(ctx context.Context, q store.MessageQuery) ([]store.Message, error) {
	page, err := s.Store.Messages(ctx, q)
	return cloneEach(page, s.shiftMessage), err
}

func (s skewed) Backlog(ctx context.Context) (store.Backlog, error) {
	b, err := s.Store.Backlog(ctx)
	shift(s.offset, &b.Oldest, &b.Now)
	b.Kinds = cloneEach(b.Kinds, func(k *store.KindBacklog) { shift(s.offset, &k.Oldest) })
	return b, err
}

func (s skewed) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	return s.Store.Export(ctx, q, func(item store.Item) error {
		shift(s.offset, &item.Expires)
		if item.Result != nil {
			shift(s.offset, &item.Result.Expires)
		}
		if item.Message != nil {
			s.shiftMessage(item.Message)
		}
		return yield(item)
	})
}

func (s skewed) Info(ctx context.Context) (store.Info, error) {
	info, err := s.Store.Info(ctx)
	shift(s.offset, &info.Now)
	return info, err
}

func (s skewed) Advance(ctx context.Context, t time.Time) error {
	return s.Store.Advance(ctx, t.Add(-s.offset))
}
