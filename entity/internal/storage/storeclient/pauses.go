package storeclient

import (
	"context"

	"github.com/meshnode/meshnode/entity/internal/storage/pausetable"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

// Pauses returns the pauses as last read, or nil before that. Claim reads them once a second. Do not modify the table.
func (c *Client) Pauses() *pausetable.Table { return c.pauses.Load() }

// RefreshPauses reads the pauses now.
func (c *Client) RefreshPauses(ctx context.Context) error {
	v, err := c.Load(ctx, sysrecord.Pauses.Read())
	if err == nil {
		c.adoptPauses(&v.Record)
	}
	return err
}

// adoptPauses keeps the record, unless a concurrent read has found a later one.
func (c *Client) adoptPauses(r *store.Record) {
	for {
		old := c.pauses.Load()
		if old != nil && old.Version >= r.Version || c.pauses.CompareAndSwap(old, pausetable.Parse(r)) {
			return
		}
	}
}
