package storeclient

import (
	"context"
	"slices"

	"github.com/meshnode/meshnode/entity/store"
)

// Export calls the store's Export.
func (c *Client) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	return c.store.Export(ctx, q, yield)
}

// EachReply passes to visit the selected results under a prefix that are not erased, in batches for EraseReplies. It
// scans the store's results once.
func (c *Client) EachReply(ctx context.Context, kind, prefix string, selects func(*store.Item) bool, visit func([]store.ResultID) error) error {
	// A long scan needs a second connection for its visits. A short one ends before them.
	const maxHeld = 100_000
	var held []store.ResultID
	flush := func() error {
		for batch := range slices.Chunk(held, store.MaxErased) {
			if err := visit(batch); err != nil {
				return err
			}
		}
		held = nil
		return nil
	}
	err := c.Export(ctx, store.ExportQuery{Kind: kind, Prefix: prefix, NoStates: true, NoMessages: true}, func(item store.Item) error {
		if len(item.Result.Value) > 0 && selects(&item) {
			held = append(held, store.ResultID{Entity: item.Entity, Call: item.Result.Call})
		}
		if len(held) < maxHeld {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// EraseReplies erases stored replies, and keeps their ids.
func (c *Client) EraseReplies(ctx context.Context, batch []store.ResultID) error {
	return c.store.EraseResults(ctx, batch)
}
