package storeclient

import (
	"context"
	"encoding/json"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

// DefaultMaxDowntime limits how much time counts as passed on the word of wall clocks alone.
const DefaultMaxDowntime = time.Hour

// Clock relates store time to data time, and to the wall clocks of the members. It is stored as JSON. Without
// the entity, it is zero.
//
// Invariant: a step of store time is recorded here before it is made.
type Clock struct {
	Version store.Version `json:"-"`      // of the entity
	Offset  time.Duration `json:"offset"` // store time plus Offset is wall time
	// Members is the size of the cluster. More than half as many clocks are a majority.
	Members int `json:"members"`
	// Changed is the store time at which Offset last changed. It is zero once all timers follow it.
	Changed time.Time `json:"changed,omitzero"`
	// Unconfirmed is how far the majority's wall clocks are ahead of wall time, which does not follow them yet.
	Unconfirmed time.Duration `json:"unconfirmed,omitempty"`

	// Late is the part of the latest long stop, or of a restored backup's age, that has not counted as passed. It
	// concerns the delays that began before the store time LateBefore.
	Late       time.Duration `json:"late,omitempty"`
	LateBefore time.Time     `json:"late_before,omitzero"`

	// Shift is store time minus data time. The latest restore has set it, for the store times from Restored on.
	Shift    time.Duration `json:"shift,omitempty"`
	Restored time.Time     `json:"restored,omitzero"`
}

// Majority returns how far the majority's wall clocks were ahead of store time when they were last read.
func (c Clock) Majority() time.Duration { return c.Offset + c.Unconfirmed }

// ParseClock decodes the record of the Clock. A damaged one reads as zero, and is then rewritten.
func ParseClock(r *store.Record) (c Clock) {
	_ = json.Unmarshal(r.State, &c)
	c.Version = r.Version
	return c
}

// Txn returns the transaction that saves c, unless another node has done so since c was read.
func (c Clock) Txn() store.Txn {
	state, _ := json.Marshal(c) // all its fields can be encoded
	return sysrecord.Clock.Put(c.Version, state)
}

// Now estimates store time. It lags by about the latency of the fastest recent response. Before the first response it
// is the local time. A restore makes it jump, so store it only in the time fields of package store. See DataTime.
func (c *Client) Now() time.Time { return c.storeTime.now() }

// DataTime converts a recent store time to the only clock for delays that a state, a row, or any other bytes that
// are opaque to the store may record. Data time belongs to the data: a backup carries it, and it continues in the
// store that is restored. So a restore need not know who records a time, or where.
func (c *Client) DataTime(t time.Time) time.Time {
	clock := c.wallClock.Load()
	if clock == nil {
		return t
	}
	if t.Before(clock.Restored) { // The restore has yet to advance store time, or the node to notice.
		t = clock.Restored
	}
	return t.Add(-clock.Shift)
}

// Offset returns the latest Clock.Offset that the client has read or saved.
func (c *Client) Offset() time.Duration {
	if clock := c.wallClock.Load(); clock != nil {
		return clock.Offset
	}
	return 0
}

// adopt keeps clock, unless a concurrent operation has seen a later one.
func (c *Client) adopt(clock Clock) {
	for old := c.wallClock.Load(); old == nil || clock.Version > old.Version; old = c.wallClock.Load() {
		c.wallClock.CompareAndSwap(old, &clock)
	}
}

// MajorityOffset returns the latest Clock.Majority that the client has read or saved.
func (c *Client) MajorityOffset() time.Duration {
	if clock := c.wallClock.Load(); clock != nil {
		return clock.Majority()
	}
	return 0
}

// Wall returns the time that the clocks of most members show.
func (c *Client) Wall() time.Time { return c.Now().Add(c.MajorityOffset()) }

// ConfirmedWall is Wall without a leap that awaits its confirmation. What began before that leap follows this clock.
func (c *Client) ConfirmedWall() time.Time { return c.Now().Add(c.Offset()) }

// ToWall converts a store time for display. The zero time stays zero.
func (c *Client) ToWall(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return t.Add(c.MajorityOffset())
}

// observeClock takes note of the store time in the response to a request that began at sent. If that has jumped by more
// than any latency, it takes the time together with the Clock instead, because data time and wall time must not jump with it.
func (c *Client) observeClock(now, sent time.Time) {
	if now.IsZero() {
		return
	}
	jumped := now.Sub(c.Now()) > timeout
	if jumped && c.wallClock.Load() != nil {
		_, _, _ = c.Inspect(c.ctx) // After a failure, the next response tries again.
		return
	}
	c.storeTime.observe(now, sent)
}

// observeRecord takes note of the Clock and then of store time, from a read of its record.
func (c *Client) observeRecord(v *store.Value, sent time.Time) Clock {
	clock := ParseClock(&v.Record)
	c.adopt(clock)
	if !v.Now.IsZero() {
		c.storeTime.observe(v.Now, sent)
	}
	return clock
}

// Inspect reads the store's Info and Clock. Like SaveClock and Advance, it bypasses the gate.
func (c *Client) Inspect(ctx context.Context) (info store.Info, clock Clock, err error) {
	began := time.Now()
	values, err := run(ctx, c, opCheck, func(ctx context.Context) (values []store.Value, err error) {
		if info, err = c.store.Info(ctx); err == nil {
			values, err = c.store.Load(ctx, []store.Read{sysrecord.Clock.Read()})
		}
		return checkLength(values, err, 1)
	})
	c.reportLoss(info.Lost)
	if err == nil {
		c.storeID.Store(info.ID)
		clock = c.observeRecord(&values[0], began)
	}
	return info, clock, err
}

// SaveClock commits clock.Txn, and returns the new version.
func (c *Client) SaveClock(ctx context.Context, clock Clock) (store.Version, error) {
	version, err := c.WriteRecord(ctx, clock.Txn())
	if err != nil {
		return 0, err
	}
	clock.Version = version
	c.adopt(clock)
	return version, nil
}

func (c *Client) Advance(ctx context.Context, t time.Time) error {
	_, err := run(ctx, c, opCheck, func(ctx context.Context) (any, error) { return nil, c.store.Advance(ctx, t) })
	return err
}

// Lineage changes when the data may have gone back in time: with another store, or with Rewinds.
func (c *Client) Lineage() uint64 { return c.storeID.Load() + c.Rewinds() + c.regressions.Load() }

// Rewinds changes with each restore, forced recovery and promotion. It is equal on all nodes, and 0 before the first.
func (c *Client) Rewinds() (sum uint64) {
	if forked, ok := c.store.(store.Forked); ok {
		sum = forked.Timeline()
	}
	if clock := c.wallClock.Load(); clock != nil && !clock.Restored.IsZero() {
		sum += uint64(clock.Restored.UnixMicro())
	}
	return sum
}
