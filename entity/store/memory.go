package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/btree"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

// Memory is a Store that keeps its records in the process, for tests and development. It
// starts no goroutines and needs no closing. Its methods fail only if ctx is done, a
// query's Limit is not positive, or the yield of Export fails.
//
// Invariant: the effect and the result of a method depend only on the records, now and the
// arguments. Each method first deletes the expired records.
type Memory struct {
	clusterVersion int // 0 means clusterversion.Newest

	mu       sync.Mutex
	id       uint64
	created  time.Time     // the origin of the clock, with a monotonic reading
	advanced time.Duration // the sum of the steps of Advance
	now      time.Time     // never decreases
	version  Version       // the greatest that any entity has had
	entities tree[*storedEntity]
	counts   map[string]int // of entities, by kind
	indexes  map[indexID]memoryIndex
	results  map[resultID]*storedResult
	expiry   tree[*storedResult] // the values of results, by Expires
	messages *messageTable
}

type resultID struct {
	entity EntityID
	call   string
}

type storedResult struct {
	entity EntityID
	Result
}

// tree is a *btree.BTreeG, which the packages that use a Memory need not compile.
type tree[T any] interface {
	Len() int
	Get(T) (T, bool)
	Min() (T, bool)
	ReplaceOrInsert(T) (T, bool)
	Delete(T) (T, bool)
	DeleteMin() (T, bool)
	Ascend(btree.ItemIteratorG[T])
	AscendRange(from, to T, visit btree.ItemIteratorG[T])
	AscendGreaterOrEqual(T, btree.ItemIteratorG[T])
	DescendLessOrEqual(T, btree.ItemIteratorG[T])
}

func cloneTree[T any](t tree[T]) tree[T] { return t.(*btree.BTreeG[T]).Clone() }

// treeDegree is the minimum number of children of a B-tree's inner node.
const treeDegree = 32

// NewMemory returns an empty store.
func NewMemory() *Memory {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	return &Memory{
		id: binary.LittleEndian.Uint64(id[:]) | 1, created: time.Now(),
		entities: btree.NewG(treeDegree, func(a, b *storedEntity) bool { return compareEntities(a.Entity, b.Entity) < 0 }),
		counts:   map[string]int{}, indexes: map[indexID]memoryIndex{},
		results: make(map[resultID]*storedResult),
		expiry: btree.NewG(treeDegree, func(a, b *storedResult) bool {
			return cmp.Or(a.Expires.Compare(b.Expires), compareEntities(a.entity, b.entity), strings.Compare(a.Call, b.Call)) < 0
		}),
		messages: newMessageTable(),
	}
}

func compareEntities(a, b EntityID) int {
	return cmp.Or(strings.Compare(a.Kind, b.Kind), strings.Compare(a.Key, b.Key))
}

// storedTime returns t with the precision of a store, and without its monotonic clock reading.
func storedTime(t time.Time) time.Time { return t.Truncate(time.Microsecond).UTC() }

// do advances the clock, deletes the expired records and calls f, all under the lock.
func (s *Memory) do(ctx context.Context, f func()) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := storedTime(s.created.Add(time.Since(s.created) + s.advanced)); now.After(s.now) {
		s.now = now
	}
	for r, ok := s.expiry.Min(); ok && !r.Expires.After(s.now); r, ok = s.expiry.Min() {
		s.expiry.DeleteMin()
		delete(s.results, resultID{r.entity, r.Call})
	}
	s.messages.expire(s.now)
	f()
	return nil
}

// Info implements Store.
func (s *Memory) Info(ctx context.Context) (info Info, err error) {
	err = s.do(ctx, func() {
		info = Info{ID: s.id, Now: s.now, ClusterVersion: max(s.clusterVersion, clusterversion.Newest)}
	})
	return info, err
}

// Finalize implements Store. Its users share one process, so it has no older release to refuse.
func (s *Memory) Finalize(ctx context.Context, version int) error {
	return s.do(ctx, func() { s.clusterVersion = max(s.clusterVersion, version) })
}

// Advance implements Store.
func (s *Memory) Advance(ctx context.Context, t time.Time) error {
	return s.do(ctx, func() { s.advanced += max(t.Sub(s.now), 0) })
}

// Load implements Store.
func (s *Memory) Load(ctx context.Context, reads []Read) (values []Value, err error) {
	err = s.do(ctx, func() {
		values = make([]Value, len(reads))
		for i, r := range reads {
			values[i] = s.loadLocked(r)
			values[i].SameInstant = i > 0
		}
	})
	return values, err
}

func (s *Memory) loadLocked(r Read) Value {
	v := Value{Now: s.now}
	switch r.Type {
	case ReadMessage:
		if m := s.messages.byID[r.ID]; m != nil && (m.Target == r.Entity || r.Entity == EntityID{}) {
			v.Message = new(cloneMessage(m.Message))
		}
	case ReadResult:
		if res := s.results[resultID{r.Entity, r.ID}]; res != nil {
			v.Result = &Result{Call: res.Call, Value: bytes.Clone(res.Value), Expires: res.Expires}
		}
	default:
		e := s.entityLocked(r.Entity)
		v.Record = Record{Entity: r.Entity, Version: e.Version}
		if r.Type == ReadRows {
			v.Rows = e.readRows(r.Rows)
		} else if e.Version != r.Known {
			v.Record = cloneRecord(e.Record)
		}
	}
	return v
}

// Commit implements Store.
func (s *Memory) Commit(ctx context.Context, txns []Txn) (outcomes []Outcome, err error) {
	err = s.do(ctx, func() {
		outcomes = make([]Outcome, len(txns))
		for i := range txns {
			outcomes[i] = s.commitLocked(&txns[i])
		}
	})
	return outcomes, err
}

func (s *Memory) commitLocked(t *Txn) Outcome {
	out := Outcome{Err: t.Validate(), Now: s.now}
	if out.Err == nil && s.conflictsLocked(t) {
		out.Err = ErrConflict
	}
	if out.Err != nil {
		return out
	}
	for i := range t.Updates {
		s.messages.update(&t.Updates[i], s.now)
	}
	if slices.ContainsFunc(t.Changes, func(c Change) bool { return c.Op.Writes() }) {
		s.version = max(s.version+1, Version(max(s.now.UnixMicro(), 0)))
		out.Version = s.version
	} else if len(t.Changes) > 0 && t.Changes[0].Op != Delete {
		out.Version = t.Changes[0].Version
	}
	for i := range t.Changes {
		s.changeLocked(&t.Changes[i])
	}
	for _, id := range t.Remove {
		s.messages.removeTimer(id)
	}
	for i := range t.Send {
		if !s.messages.send(&t.Send[i], s.now) {
			out.Skipped++
		}
	}
	return out
}

func (s *Memory) conflictsLocked(t *Txn) bool {
	for _, c := range t.Changes {
		if s.entityLocked(c.Entity).Version != c.Version || c.Version == 0 && (c.Op == Patch || c.Op == Reindex) {
			return true
		}
		for _, r := range c.Results {
			if s.results[resultID{c.Entity, r.Call}] != nil || !storedTime(r.Expires).After(s.now) {
				return true
			}
		}
	}
	for _, u := range t.Updates {
		if m := s.messages.byID[u.ID]; m == nil || m.Target != u.Target || m.Seq != u.Seq || m.Status != u.From {
			return true
		}
	}
	return false
}

// EraseResults implements Store.
func (s *Memory) EraseResults(ctx context.Context, results []ResultID) error {
	return s.do(ctx, func() {
		for _, r := range results {
			id := resultID{r.Entity, r.Call}
			if old := s.results[id]; old != nil { // An export may share it.
				s.results[id] = &storedResult{r.Entity, Result{Call: r.Call, Expires: old.Expires}}
				s.expiry.ReplaceOrInsert(s.results[id])
			}
		}
	})
}

// Claim implements Store.
func (s *Memory) Claim(ctx context.Context, r ClaimRequest) (claims Claims, err error) {
	err = s.do(ctx, func() { claims = s.messages.claim(&r, s.now) })
	return claims, err
}

// Messages implements Store.
func (s *Memory) Messages(ctx context.Context, q MessageQuery) (page []Message, err error) {
	if q.Limit <= 0 {
		return nil, limitError(q.Limit)
	}
	err = s.do(ctx, func() { page = s.messages.list(q) })
	return page, err
}

func limitError(limit int) error { return fmt.Errorf("store: a limit of %d; want at least 1", limit) }

// Backlog implements Store.
func (s *Memory) Backlog(ctx context.Context) (backlog Backlog, err error) {
	err = s.do(ctx, func() { backlog = s.messages.backlog(s.now) })
	return backlog, err
}

// Export implements Store. Its snapshot shares all states, results and bodies with the store.
func (s *Memory) Export(ctx context.Context, q ExportQuery, yield func(Item) error) error {
	var (
		entities []storedEntity
		results  tree[*storedResult]
		messages []storedMessage // copies, because messages change in place
	)
	err := s.do(ctx, func() {
		results = cloneTree(s.expiry)
		s.entities.Ascend(func(e *storedEntity) bool {
			if entities = append(entities, *e); e.rows != nil {
				entities[len(entities)-1].rows = cloneTree(e.rows)
			}
			return true
		})
		s.messages.all.Ascend(func(m *storedMessage) bool {
			messages = append(messages, *m)
			return true
		})
	})
	if err != nil {
		return err
	}
	emit := func(item Item) bool {
		if err = cmp.Or(err, ctx.Err()); err == nil && q.Has(&item) {
			err = yield(item)
		}
		return err == nil
	}
	for i := 0; i < len(entities) && err == nil; i++ {
		emit(Item{Entity: entities[i].Entity, Record: new(cloneRecord(entities[i].Record))})
	}
	for _, e := range entities {
		if e.rows != nil {
			e.rows.Ascend(func(row Row) bool { return emit(Item{Entity: e.Entity, Row: &Row{row.Key, bytes.Clone(row.Value)}}) })
		}
	}
	results.Ascend(func(r *storedResult) bool {
		return emit(Item{Entity: r.entity, Result: &Result{r.Call, bytes.Clone(r.Value), r.Expires}})
	})
	slices.SortStableFunc(messages, func(a, b storedMessage) int { return cmp.Compare(a.Status, b.Status) })
	for _, m := range messages {
		if !emit(Item{Entity: m.Target, Message: new(cloneMessage(m.Message)), Expires: m.expires}) {
			break
		}
	}
	return err
}
