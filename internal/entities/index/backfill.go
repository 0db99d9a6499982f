package index

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

const (
	// The pause between passes doubles from minPause to maxPause while entities fail.
	minPause = 2 * time.Second
	maxPause = time.Minute
	// concurrency bounds the states in memory, and the load on the store and the app.
	concurrency = 16
	// entityTimeout limits the work on one entity.
	entityTimeout = 10 * time.Second
)

// Backfill gives the entities of one kind the index entries that they lack. It keeps no position, because the
// store knows which those are. Set its exported fields, and call Run. Progress may be called concurrently.
//
// Invariant: it commits only store.Reindex, at the version whose state it has read. So it never disturbs an
// owner, and any number of nodes may run it.
type Backfill struct {
	Store *storeclient.Client
	Kind  string
	// Assigned returns the indexes that this node is to fill now.
	Assigned func() []entityrpc.Index
	// Entries computes all entries of a record. It runs users' code.
	Entries func(context.Context, store.Record) ([]store.IndexEntry, error)
	Log     zerolog.Logger

	// failed means that an entity could not be indexed in the current pass.
	failed atomic.Bool

	mu sync.Mutex
	// progress has the incomplete indexes, by their stored names.
	progress map[string]entityrpc.Index
}

// Progress returns a copy of the indexes, with the progress of those that are being filled.
func (b *Backfill) Progress(indexes []entityrpc.Index) []entityrpc.Index {
	b.mu.Lock()
	defer b.mu.Unlock()
	indexes = slices.Clone(indexes)
	for i, x := range indexes {
		if filling, ok := b.progress[storedName(x.Name, x.Version)]; ok {
			indexes[i] = filling
		}
	}
	return indexes
}

// Run fills the indexes until ctx is done.
func (b *Backfill) Run(ctx context.Context) {
	wait := minPause
	for pause.For(ctx, wait) {
		b.failed.Store(false)
		b.pass(ctx)
		if b.failed.Load() {
			wait = min(2*wait, maxPause)
		} else {
			wait = minPause
		}
	}
}

// pass counts the entities that lack an index, and then fills them.
func (b *Backfill) pass(ctx context.Context) {
	assigned := b.Assigned()
	progress := map[string]entityrpc.Index{}
	for i, x := range b.Progress(assigned) {
		x.Missing = 0
		complete := b.scan(ctx, assigned[i], func(string) { x.Missing++ })
		if !complete {
			return
		}
		if x.Missing > 0 {
			progress[storedName(x.Name, x.Version)] = x
		}
	}

	b.mu.Lock()
	b.progress = progress
	b.mu.Unlock()

	for i := range assigned {
		// Read the progress again each time, because filling one index may complete the next.
		x := b.Progress(assigned)[i]
		if x.Missing > 0 {
			b.Log.Info().Str("kind", b.Kind).Str("index", x.Name).Int64("entities", x.Missing).Msg("filling an index")
			b.fill(ctx, assigned[i])
		}
	}
}

// scan visits the keys that lack x. It returns false if the store fails, which its client logs, or if x is no
// longer assigned.
func (b *Backfill) scan(ctx context.Context, x entityrpc.Index, visit func(key string)) bool {
	q := store.ScanQuery{Kind: b.Kind, Without: storedName(x.Name, x.Version), Limit: entityrpc.PageSize}
	for slices.Contains(b.Assigned(), x) {
		page, err := b.Store.Scan(ctx, q)
		for _, r := range page {
			visit(r.Entity.Key)
			q.From = r.Entity.Key + "\x00"
		}
		if len(page) < q.Limit {
			return err == nil
		}
	}
	return false
}

// fill indexes the entities that lack x, several at a time.
func (b *Backfill) fill(ctx context.Context, x entityrpc.Index) {
	var running sync.WaitGroup
	defer running.Wait()

	name := storedName(x.Name, x.Version)
	slots := make(chan struct{}, concurrency)
	b.scan(ctx, x, func(key string) {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			b.fillGuarded(ctx, name, key)
		})
	})
}

// fillGuarded runs fillEntity, and records its error or its panic.
func (b *Backfill) fillGuarded(ctx context.Context, name, key string) {
	work := func() (any, error) { return nil, b.fillEntity(ctx, name, key) }
	onPanic := func(err error) error { return err }
	done := func(_ any, err error) {
		if err != nil && ctx.Err() == nil {
			b.fail(name, key, err)
		}
	}
	panics.GuardTo(work, onPanic, done)
}

// fillEntity adds all entries that this node knows, which must include name, and keeps those of other nodes.
func (b *Backfill) fillEntity(ctx context.Context, name, key string) error {
	ctx, cancel := context.WithTimeout(ctx, entityTimeout)
	defer cancel()

	v, err := b.Store.Load(ctx, store.Read{Entity: store.EntityID{Kind: b.Kind, Key: key}})
	if err != nil {
		return err
	}
	if v.Record.Version == 0 {
		return nil // The entity was deleted after the scan.
	}

	entries, err := b.Entries(ctx, v.Record)
	if _, found := search(entries, name); !found {
		return cmp.Or(err, errors.New("the app has returned no value for the index"))
	}
	for _, old := range v.Record.Indexes {
		entries = insert(entries, old)
	}

	change := store.Change{Entity: v.Record.Entity, Version: v.Record.Version, Op: store.Reindex, Indexes: entries}
	outcome, err := b.Store.Commit(ctx, store.Txn{Changes: []store.Change{change}})
	err = cmp.Or(err, outcome.Err)
	if errors.Is(err, store.ErrConflict) {
		return nil // The call that has changed the entity has indexed it, or else the next pass does.
	}
	if err != nil {
		return err
	}
	b.count(v.Record.Indexes)
	return nil
}

// count counts an entity as filled, for each index that it has lacked.
func (b *Backfill) count(before []store.IndexEntry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for name, x := range b.progress {
		if _, had := search(before, name); !had {
			x.Filled++
			x.Missing = max(x.Missing-1, 0)
			b.progress[name] = x
		}
	}
}

// fail records that an entity could not be indexed.
func (b *Backfill) fail(name, key string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failed.Store(true)
	x := b.progress[name]
	x.Error = fmt.Sprintf("key %.128q: %.512s", key, rpc.AsError(err).Message)
	b.progress[name] = x
	b.Log.Error().Str("kind", b.Kind).Str("index", x.Name).Str("error", x.Error).
		Msg("cannot index an entity; the index stays incomplete")
}
