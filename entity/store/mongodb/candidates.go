package mongodb

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"math"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/internal/turns"
)

const (
	// kindPage is the number of messages that one query reads in the search for kinds.
	kindPage = 32
	// queueGrowth is the factor by which the queries for more messages of one kind grow.
	queueGrowth = 8
	// outageKinds replaces store.MaxKinds while a shard is down.
	outageKinds = 4
)

func kindOrder() bson.D   { return ascending("m.kind", "m.next") }
func queueFields() bson.M { return bson.M{"m.next": 1} }

// earliest selects the pending messages that are not blocked, in the order of their next attempts.
func earliest(limit int) query {
	// Without a bound on the index's key, the server logs a warning for each query.
	filter := bson.M{"m.class": unblocked(), "m.next": bson.M{"$gte": int64(math.MinInt64)}}
	return query{index: byAttempt, filter: filter, sort: "m.next", limit: limit, only: queueFields()}
}

// ofKinds is like earliest, but orders by kind first. kinds is a condition on the encoded kind.
func ofKinds(kinds any, limit int) query {
	filter := bson.M{"m.class": unblocked(), "m.kind": kinds}
	return query{index: byKind, filter: filter, order: kindOrder(), limit: limit, only: queueFields()}
}

// search finds the candidates of one claim. Their documents have only an ID and Message.Next.
type search struct {
	list  func(query) ([]*document, error)
	taken []*document
	err   error // of the first query that has failed; the queues then end early
	// outage means that each query waits for a shard that is down, so the search makes few and large ones.
	outage bool
}

func (s *Store) newSearch(ctx context.Context) *search {
	if h := s.health.Load(); h.isPartial() {
		return &search{outage: true, list: func(q query) ([]*document, error) { return s.listAvailable(ctx, h, q) }}
	}
	return &search{list: func(q query) ([]*document, error) { return s.list(ctx, q) }}
}

func (s *search) find(q query) (docs []*document) {
	if s.err == nil {
		docs, s.err = s.list(q)
	}
	return docs
}

// kindQueue is a position among the unblocked pending messages of one kind. It implements turns.Queue.
type kindQueue struct {
	search  *search
	kind    string
	ahead   []*document // read, and not taken
	taken   map[docID]bool
	partial bool // the kind may have more messages than were read
	limit   int  // the most that can be taken
}

func (q *kindQueue) Kind() string { return q.kind }

func (q *kindQueue) Head() (time.Time, bool) {
	if len(q.ahead) == 0 && q.partial {
		// This reads from the start again, because messages may share their next attempt.
		size := min(queueGrowth*len(q.taken), q.limit) + 1
		docs := q.search.find(ofKinds(encode(q.kind), size))
		q.partial = len(docs) == size
		q.ahead = slices.DeleteFunc(docs, func(d *document) bool { return q.taken[d.ID] })
	}
	if len(q.ahead) == 0 {
		return time.Time{}, false
	}
	return timeOf(q.ahead[0].Message.Next), true
}

// Take returns 0, because only the claim's transaction reads the sizes.
func (q *kindQueue) Take() int {
	d := q.ahead[0]
	q.ahead = q.ahead[1:]
	q.taken[d.ID] = true
	q.search.taken = append(q.search.taken, d)
	return 0
}

// queues divides messages by kind, and orders the kinds by name.
func (s *search) queues(docs []*document) (queues []*kindQueue) {
	byName := map[string][]*document{}
	for _, d := range docs {
		kind := d.ID.entity().Kind
		byName[kind] = append(byName[kind], d)
	}
	for _, kind := range slices.Sorted(maps.Keys(byName)) {
		queues = append(queues, &kindQueue{search: s, kind: kind, ahead: byName[kind], taken: map[docID]bool{}})
	}
	return queues
}

// among returns the queues of the given messages, in the order of turns.Cycle.
func (s *search) among(docs []*document, cursor string) iter.Seq[turns.Queue] {
	queues := s.queues(docs)
	return turns.Cycle(cursor, func(from string) turns.Queue {
		i, _ := slices.BinarySearchFunc(queues, from, func(q *kindQueue, from string) int { return cmp.Compare(q.kind, from) })
		if i == len(queues) {
			return nil
		}
		return queues[i]
	})
}

// everyKind returns the queues of all kinds, in the order of turns.Cycle. Kinds with few messages share a query.
func (s *search) everyKind(r *store.ClaimRequest) iter.Seq[turns.Queue] {
	return func(yield func(turns.Queue) bool) {
		size := kindPage
		if s.outage {
			size = max(size, r.Limit+1)
		}
		spans := []bson.M{{"$gte": encode(r.Cursor)}}
		if r.Cursor != "" {
			spans = append(spans, between("", encode(r.Cursor)))
		}
		for _, span := range spans {
			for full := true; full; {
				page := s.find(ofKinds(span, size))
				full = len(page) == size
				queues := s.queues(page)
				for i, q := range queues {
					q.partial = full && i == len(queues)-1
					q.limit = min(r.Limit, r.KindLimit(q.kind))
					if !yield(q) {
						return
					}
					span["$gte"] = encode(turns.After(q.kind))
				}
			}
		}
	}
}

// candidates returns the messages that r would claim without a limit on bytes, and the Next and Cursor of that result.
//
// Without a backlog, the earliest messages of the store decide it, which takes one query however many kinds there
// are.
func (s *Store) candidates(
	ctx context.Context, r *store.ClaimRequest, now int64,
) (docs []*document, next time.Time, cursor string, err error) {
	claim := turns.Claim{Limit: r.Limit, MaxKinds: math.MaxInt, KindLimit: r.KindLimit, Cursor: r.Cursor, Now: timeOf(now)}
	search := s.newSearch(ctx)
	first := search.find(earliest(r.Limit + 1))

	isSelectedAndLater := func(d *document) bool { return d.Message.Next > now && r.KindLimit(d.ID.entity().Kind) > 0 }
	decisive := len(first) <= r.Limit || slices.ContainsFunc(first, isSelectedAndLater)
	if decisive {
		next, cursor = claim.Run(search.among(first, r.Cursor))
	} else {
		claim.MaxKinds = store.MaxKinds
		if search.outage {
			claim.MaxKinds = outageKinds
		}
		next, cursor = claim.Run(search.everyKind(r))
	}
	return search.taken, next, cursor, search.err
}

// dueKinds returns the kinds with deliverable messages, without their counts.
func (s *Store) dueKinds(ctx context.Context, now int64) (kinds []store.KindBacklog, err error) {
	search := s.newSearch(ctx)
	examined := 0
	for q := range search.everyKind(new(store.ClaimRequest)) {
		if at, _ := q.Head(); at.UnixMicro() <= now {
			kinds = append(kinds, store.KindBacklog{Kind: q.Kind(), Oldest: at})
		}
		examined++
		if examined == store.MaxKinds {
			break
		}
	}
	return kinds, search.err
}
