package job

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/meshnode/meshnode/entity/internal/pace"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/base/panics"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// A visit that fails transiently is repeated every retryInterval. retryTimeout outlasts a failover or the
	// restart of an app.
	retryInterval = 250 * time.Millisecond
	retryTimeout  = 20 * time.Second
	// maxGrowth limits how much a batch grows, because one small entity says little about the next ones.
	maxGrowth = 4
)

// listing yields entities by key. An error ends it.
type listing = iter.Seq2[entityrpc.Summary, error]

// paginate returns the listing that begins at the key from. read returns a page of entityrpc.PageSize.
func paginate(from string, read func(from string) ([]entityrpc.Summary, error)) listing {
	return func(yield func(entityrpc.Summary, error) bool) {
		for {
			page, err := read(from)
			if err != nil {
				yield(entityrpc.Summary{}, err)
				return
			}
			for _, e := range page {
				if !yield(e, nil) {
					return
				}
			}
			if len(page) < entityrpc.PageSize {
				return
			}
			from = keyAfter(page[len(page)-1].Key)
		}
	}
}

func keyAfter(key string) string { return key + "\x00" }

// list returns the entities that req selects.
func (r *Runner) list(ctx context.Context, req entityrpc.ListRequest) listing {
	req.Limit = entityrpc.PageSize
	req.Moving = true
	return paginate(req.From, func(from string) ([]entityrpc.Summary, error) {
		req.From = from
		page, err := r.cfg.Kind.List(ctx, req)
		return page, cmp.Or(ctx.Err(), err)
	})
}

// lacking returns the durable entities that have no entry with a stored name.
func (r *Runner) lacking(ctx context.Context, name string) listing {
	return paginate("", func(from string) (page []entityrpc.Summary, _ error) {
		query := store.ScanQuery{Kind: r.cfg.Name, From: from, Without: name, Limit: entityrpc.PageSize}
		records, err := r.cfg.Store.Scan(ctx, query)
		for _, record := range records {
			page = append(page, entityrpc.Summary{Key: record.Entity.Key, Schema: record.Schema})
		}
		return page, cmp.Or(ctx.Err(), err)
	})
}

// refusal is an entityrpc.Visited.Refusal. It ends a walk.
type refusal string

func (r refusal) Error() string { return string(r) }

// walk is one pass of a job over a listing.
type walk struct {
	entities listing
	// selects reports whether an entity with this schema needs a visit. The others only count as visited.
	selects func(schema uint32) bool
	request entityrpc.VisitRequest
	rate    int // see pace.New

	// report gets the progress of each batch, and the key at which the walk could resume. It returns false to end it.
	report func(batch entityrpc.Progress, next string) bool
}

// run performs a walk, and reports whether it has reached the end of the listing.
func (r *Runner) run(ctx context.Context, w walk) (complete bool, _ error) {
	var batch []entityrpc.Summary
	var listed int64
	var next string
	pacer := pace.New(w.rate)
	// A listing has no sizes, so estimate each entity's weight from the previous batch. The first batch has one entity.
	weight := pacer.Batch()
	flush := func() (goOn bool, _ error) {
		progress, err := r.visitAll(ctx, batch, w.request)
		pacer.Cooldown(ctx, len(batch), progress.Busy)
		if len(batch) > 0 {
			weight = max(pace.Weight(progress.Bytes/len(batch)), weight/maxGrowth)
		}
		progress.Visited = listed
		batch = nil
		listed = 0
		return err == nil && w.report(progress.Progress, next), err
	}

	for e, err := range w.entities {
		if err != nil {
			return false, err
		}
		listed++
		next = keyAfter(e.Key)
		if w.selects(e.Schema) {
			batch = append(batch, e)
		}
		if len(batch)*weight >= pacer.Batch() || listed == entityrpc.PageSize {
			if goOn, err := flush(); !goOn {
				return false, err
			}
		}
	}
	_, err := flush()
	return err == nil, err
}

// visitAll visits a batch, whose entities share the store's loads and commits. Its error is a refusal, or that of ctx.
func (r *Runner) visitAll(ctx context.Context, batch []entityrpc.Summary, req entityrpc.VisitRequest) (sum entityrpc.Visited, _ error) {
	attempts := make([]<-chan attempt, len(batch))
	for i, e := range batch {
		attempts[i] = r.visit(ctx, e.Key, req)
	}
	for i, e := range batch {
		// Retries go one at a time, so that an entity which blocks its app does not fail the others again.
		last := r.retry(ctx, e.Key, req, <-attempts[i])
		if !req.Migrate { // A migration reports its steps instead.
			r.cfg.Assignment.Report(ctx, last.transientError())
		}
		switch {
		case last.err != nil:
			failure := entityrpc.Failure{Key: e.Key, Error: fmt.Sprintf("%.512s", rpc.AsError(last.err).Message)}
			sum.Add(entityrpc.Progress{Failed: 1, Failures: []entityrpc.Failure{failure}})
		case last.Refusal != "":
			return sum, refusal(last.Refusal)
		default:
			// A visit that is retried after its commit reports no conversion. So count each entity that was listed with an older schema.
			if exists := last.Bytes > 0; exists && !req.DryRun && req.Target.Converts(e.Schema) {
				last.Converted = 1
			}
			sum.Add(last.Progress)
			sum.Bytes += last.Bytes
			sum.Busy = sum.Busy || last.Busy
		}
	}

	return sum, ctx.Err()
}

// attempt is the result of Kind.Visit.
type attempt struct {
	*entityrpc.Visited
	err error
}

// transientError returns the attempt's error unless the entity is at fault, in which case no other node would do better.
func (a attempt) transientError() error {
	if a.err == nil || !isTransient(rpc.AsError(a.err)) {
		return nil
	}
	return a.err
}

// visit runs Kind.Visit on a goroutine of its own, which users' code may end.
func (r *Runner) visit(ctx context.Context, key string, req entityrpc.VisitRequest) <-chan attempt {
	result := make(chan attempt, 1)
	visit := func() (any, error) { return r.cfg.Kind.Visit(ctx, key, req) }
	go panics.GuardTo(visit, func(err error) error { return err }, func(reply any, err error) {
		visited, _ := reply.(*entityrpc.Visited)
		result <- attempt{visited, err}
	})
	return result
}

// retry repeats a visit while its last attempt has failed transiently.
func (r *Runner) retry(ctx context.Context, key string, req entityrpc.VisitRequest, last attempt) attempt {
	giveUp := time.Now().Add(retryTimeout)
	for last.transientError() != nil && time.Now().Before(giveUp) && pause.Sleep(ctx, retryInterval) {
		last = <-r.visit(ctx, key, req)
	}
	return last
}

// isTransient reports whether an error is more likely the fault of the cluster than of the entity.
func isTransient(err *rpc.Error) bool {
	switch err.Code {
	case rpc.Unavailable, rpc.NotOwner, rpc.Aborted, rpc.Canceled, rpc.DeadlineExceeded:
		return true
	case rpc.ResourceExhausted:
		return err.RetryAfter > 0
	}
	return rpc.NotExecuted(err)
}
