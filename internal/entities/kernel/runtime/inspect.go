package runtime

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/internal/entities/apps/appproto"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/rows"
	"github.com/meshnode/meshnode/internal/entities/maintenance/importer"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

func (k *Kind) inspect(ctx context.Context, _ *struct{}) (*entityrpc.Details, error) {
	ctx, cancel := context.WithTimeout(ctx, TimeLeft(ctx))
	defer cancel()
	c := &call{kind: k}
	if err := k.admit(ctx, &c.Call); err != nil {
		return nil, err
	}
	timers, err := k.backend.Timers(&c.Call)
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	var s backend.Snapshot
	if err := c.readExisting(func(read backend.Snapshot) { s = read }); err != nil {
		return nil, err
	}
	if !k.cfg.Durable {
		s.Version = 0
	}
	d := &entityrpc.Details{Summary: entityrpc.Summary{Key: c.Key, Version: uint64(s.Version), Schema: s.Schema}, State: inspected(s.Data), Timers: timers}
	if k.cfg.Durable {
		d.Written = k.host.store.ToWall(time.UnixMicro(int64(s.Version)))
	}
	d.Presence = k.rosters.Get(c.Key)
	for _, x := range s.Collections.Visible() {
		d.Collections = append(d.Collections, entityrpc.Collection{Name: x.Name, List: x.List, First: x.First, Length: x.Next - x.First})
	}
	return d, nil
}

func (k *Kind) inspectRows(ctx context.Context, req *entityrpc.RowsRequest) (*entityrpc.Rows, error) {
	ctx, cancel := context.WithTimeout(ctx, TimeLeft(ctx))
	defer cancel()
	c := &call{kind: k}
	if err := k.admit(ctx, &c.Call); err != nil {
		return nil, err
	}
	var reply entityrpc.Rows
	var page []rows.Row
	var pageErr error
	err := c.readExisting(func(s backend.Snapshot) {
		page, reply.Next, pageErr = rows.Begin(s.Collections, s.Rows).Page(req.Collection, req.After, pageLimit(req.Limit), store.PageBytes)
	})
	for _, row := range page {
		reply.Rows = append(reply.Rows, entityrpc.Row{Key: cmp.Or(row.Key, strconv.FormatInt(row.Index, 10)), Value: inspected(row.Value)})
	}
	return &reply, cmp.Or(err, pageErr)
}

// readExisting is Backend.Read, but fails if the entity does not exist.
func (c *call) readExisting(use func(backend.Snapshot)) error {
	exists := false
	err := c.kind.backend.Read(&c.Call, false, func(s backend.Snapshot) {
		exists = s.Data != nil && !importer.IsPlaceholder(s.State)
		use(s)
	})
	if err != nil {
		return c.failure(err)
	} else if !exists {
		return rpc.Errorf(rpc.NotFound, "%s does not exist", c)
	}
	return nil
}

func inspected(stored []byte) (v entityrpc.Value) {
	v.Data, v.JSON = appproto.CutDocument(stored)
	return v
}
