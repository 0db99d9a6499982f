package job

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/index"
	"github.com/meshnode/meshnode/rpc"
)

// Count serves entityrpc.Methods.Count. If ctx ends first, the counts are partial.
func (r *Runner) Count(ctx context.Context) (*entityrpc.Counts, error) {
	kind := r.cfg.Kind.Describe()
	counts := &entityrpc.Counts{Target: kind.Target, Schemas: []entityrpc.SchemaCount{}}
	bySchema, err := countBySchema(r.list(ctx, entityrpc.ListRequest{}))
	counts.Outstanding.Schema = bySchema.older(kind.Target)
	for _, schema := range slices.Sorted(maps.Keys(bySchema)) {
		counts.Schemas = append(counts.Schemas, entityrpc.SchemaCount{Schema: schema, Entities: bySchema[schema]})
	}
	if err == nil && !kind.Workflow {
		counts.Outstanding.Expire, err = r.countExpiringLater(ctx, kind.Expire)
	}

	counts.Partial = err != nil
	outOfTime := ctx.Err() != nil && len(bySchema) > 0
	if err != nil && !outOfTime {
		return nil, unavailable(err)
	}
	return counts, nil
}

func unavailable(err error) error { return rpc.Errorf(rpc.Unavailable, "%s", rpc.AsError(err).Message) }

// countOutstanding is a cheaper Count for a durable kind. It does not list the entities that are up to date.
func (r *Runner) countOutstanding(ctx context.Context, target entityrpc.Target) (o entityrpc.Outstanding, err error) {
	if target.Schema > 1 {
		unmarked, err := countBySchema(r.lacking(ctx, index.SchemaMark(target.Schema)))
		if err != nil {
			return o, err
		}
		o.Schema = unmarked.older(target)
	}
	o.Expire, err = r.countExpiringLater(ctx, target.Expire)
	return o, err
}

// countExpiringLater counts the entities that have a longer expire than this one, or none.
func (r *Runner) countExpiringLater(ctx context.Context, expire time.Duration) (int64, error) {
	if expire == 0 {
		return 0, nil
	}
	if r.cfg.Store == nil {
		later, err := countBySchema(r.list(ctx, entityrpc.ListRequest{ExpireAbove: expire}))
		return later.total(), err
	}

	never, err := countBySchema(r.lacking(ctx, index.ExpireMark))
	count := never.total()
	for query := index.ExpiringLater(r.cfg.Name, expire, entityrpc.PageSize); err == nil; err = ctx.Err() {
		found, err := r.cfg.Store.Find(query)
		count += int64(len(found.Page))
		if len(found.Page) < query.Limit {
			return count, err
		}
		query.After = &found.Page[query.Limit-1]
	}
	return count, err
}

// mayExpireLater returns false if countExpiringLater would certainly return 0.
func (r *Runner) mayExpireLater(expire time.Duration) bool {
	if expire == 0 || r.cfg.Store == nil {
		return expire > 0
	}
	found, err := r.cfg.Store.Find(index.ExpiringLater(r.cfg.Name, expire, 1))
	return err != nil || found.Incomplete || len(found.Page) > 0
}

// schemaCounts holds numbers of entities by their schema.
type schemaCounts map[uint32]int64

// countBySchema also returns the counts so far if it fails.
func countBySchema(entities listing) (schemaCounts, error) {
	counts := schemaCounts{}
	for e, err := range entities {
		if err != nil {
			return counts, err
		}
		counts[e.Schema]++
	}
	return counts, nil
}

func (c schemaCounts) total() (sum int64) {
	for _, count := range c {
		sum += count
	}
	return sum
}

func (c schemaCounts) older(target entityrpc.Target) (sum int64) {
	for schema, count := range c {
		if target.Converts(schema) {
			sum += count
		}
	}
	return sum
}
