package storeclient

import (
	"context"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

// ReadRecord reads a system record. It bypasses the gate, and fails at once if the record's shard is down.
func (c *Client) ReadRecord(ctx context.Context, r sysrecord.Record) (store.Record, error) {
	if err := c.checkShard(r.ID); err != nil {
		return store.Record{}, err
	}
	values, err := run(ctx, c, opCheck, func(ctx context.Context) ([]store.Value, error) { return sysrecord.Load(ctx, c.store, r) })
	if err != nil {
		return store.Record{}, err
	}
	return values[0].Record, nil
}

// WriteRecord commits the result of sysrecord.Record.Put, and returns the new version. It bypasses the gate.
func (c *Client) WriteRecord(ctx context.Context, put store.Txn) (store.Version, error) {
	outcomes, err := run(ctx, c, opCheck, func(ctx context.Context) ([]store.Outcome, error) {
		outcomes, err := c.store.Commit(ctx, []store.Txn{put})
		return checkLength(outcomes, err, 1)
	})
	if err != nil {
		return 0, err
	}
	return outcomes[0].Version, outcomes[0].Err
}
