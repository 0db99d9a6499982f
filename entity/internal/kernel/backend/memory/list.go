package memory

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// List asks every member for its own entities, unless req.Local is set.
func (b *Backend) List(ctx context.Context, req entityrpc.ListRequest) (page []entityrpc.Summary, err error) {
	table := b.cfg.Node.TableOf(b.cfg.Kind)
	if req.Local {
		return b.listOwned(table, req), nil
	}
	req.Local = true
	members := table.Members()
	if req.Moving {
		members = slices.Concat(members, members) // An entity may move to a member that has just answered.
	}
	for _, m := range members {
		part, err := entityrpc.List(b.cfg.Kind).Call(ctx, outbound.IsolatedCaller{Caller: b.cfg.Node}, &req, rpc.Peer(m.Name))
		if entityrpc.LacksKind(err) {
			return nil, rpc.Errorf(rpc.Unavailable, "the app of node %s has yet to register %s; try again", m.Name, b.cfg.Kind)
		} else if err != nil {
			return nil, err
		}
		page = lowest(append(page, part.Entities...), req.Limit)
	}
	return page, nil
}

// listOwned skips the partitions of other owners, which a node may hold after a false death, unless req.Moving is set.
func (b *Backend) listOwned(table *router.Table, req entityrpc.ListRequest) (page []entityrpc.Summary) {
	for i := range b.shards {
		if table.Owner(uint32(i)) != b.cfg.Node.Name() && !req.Moving {
			continue
		}
		b.shards[i].Load().each(func(e *entity) {
			inRange := e.key >= req.From && strings.HasPrefix(e.key, req.Prefix)
			if e.state.Data != nil && inRange && !e.expiresWithinLocked(req.ExpireAbove) {
				page = append(page, entityrpc.Summary{Key: e.key, Schema: e.state.Schema})
			}
		})
		if len(page) > 2*entityrpc.PageSize {
			page = lowest(page, req.Limit)
		}
	}
	return lowest(page, req.Limit)
}

// lowest reduces a page to its lowest distinct keys, in order.
func lowest(page []entityrpc.Summary, limit int) []entityrpc.Summary {
	slices.SortFunc(page, func(a, b entityrpc.Summary) int { return cmp.Compare(a.Key, b.Key) })
	page = slices.CompactFunc(page, func(a, b entityrpc.Summary) bool { return a.Key == b.Key })
	return page[:min(len(page), limit)]
}
