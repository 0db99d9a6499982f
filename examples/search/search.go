package main

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	shardCount = 12
	k1, b      = 1.2, 0.75 // the parameters of BM25
)

// Shard indexes the documents whose id modulo shardCount is its key. It is immutable.
type Shard struct {
	Postings    map[string][]Posting // by term
	Docs, Words int
}

// Posting says that a term occurs Count times in a document of Length words.
type Posting struct{ Doc, Count, Length int }

// Stats has the statistics that BM25 needs, for one shard or for the whole corpus.
type Stats struct {
	Docs, Words int
	Matches     map[string]int // the number of documents that contain each query term
}

type Query struct {
	Terms  []string
	Corpus Stats
	Limit  int
}

type Hit struct {
	Doc   int
	Score float64
}

const service = "shard"

var (
	count = rpc.NewMethod[Query, Stats](service+".Count", rpc.Idempotent())
	rank  = rpc.NewMethod[Query, []Hit](service+".Rank", rpc.Idempotent())
)

// corpus reads all documents. It must return the same list on every node.
type corpus func() ([]string, error)

func (read corpus) serve(n *node.Node) error {
	x := &index{read: read, partitions: map[uint32]shards{}}
	count.Handle(n, func(ctx context.Context, q *Query) (*Stats, error) {
		s, err := x.shard(ctx)
		if err != nil {
			return nil, err
		}
		stats := &Stats{Docs: s.Docs, Words: s.Words, Matches: map[string]int{}}
		for _, term := range q.Terms {
			stats.Matches[term] = len(s.Postings[term])
		}
		return stats, nil
	})
	rank.Handle(n, func(ctx context.Context, q *Query) (*[]Hit, error) {
		s, err := x.shard(ctx)
		if err != nil {
			return nil, err
		}
		return new(best(s.score(q), q.Limit)), nil
	})
	// Any node can rebuild a shard, so a fallback owner may take over at once.
	return n.OnHandoff(service, node.Handoff{Export: x.export, Import: x.install, Drop: x.drop, Takeovers: true})
}

func buildShard(key string, read corpus) (*Shard, error) {
	first, err := strconv.Atoi(key)
	if err != nil || first < 0 || first >= shardCount {
		return nil, rpc.Errorf(rpc.InvalidArgument, "no shard %q", key)
	}
	docs, err := read()
	if err != nil {
		return nil, err
	}
	s := &Shard{Postings: map[string][]Posting{}}
	for id := first; id < len(docs); id += shardCount {
		words := tokenize(docs[id])
		counts := map[string]int{}
		for _, word := range words {
			counts[word]++
		}
		for term, n := range counts {
			s.Postings[term] = append(s.Postings[term], Posting{Doc: id, Count: n, Length: len(words)})
		}
		s.Docs++
		s.Words += len(words)
	}
	return s, nil
}

func (s *Shard) score(q *Query) (hits []Hit) {
	docs := float64(q.Corpus.Docs)
	scores := map[int]float64{}
	meanLength := float64(q.Corpus.Words) / docs
	for _, term := range q.Terms {
		matches := float64(q.Corpus.Matches[term])
		idf := math.Log(1 + (docs-matches+0.5)/(matches+0.5))
		for _, p := range s.Postings[term] {
			tf := float64(p.Count)
			scores[p.Doc] += idf * tf * (k1 + 1) / (tf + k1*(1-b+b*float64(p.Length)/meanLength))
		}
	}
	for doc, score := range scores {
		hits = append(hits, Hit{doc, score})
	}
	return hits
}

// search takes two rounds, because scores are only comparable if all shards use the same statistics.
func search(ctx context.Context, c rpc.Caller, text string, limit int) ([]Hit, error) {
	q := &Query{Terms: tokenize(text), Limit: limit, Corpus: Stats{Matches: map[string]int{}}}
	stats, err := scatter(ctx, c, count, q)
	if err != nil {
		return nil, err
	}
	for _, s := range stats {
		q.Corpus.Docs += s.Docs
		q.Corpus.Words += s.Words
		for term, n := range s.Matches {
			q.Corpus.Matches[term] += n
		}
	}
	hits, err := scatter(ctx, c, rank, q)
	if err != nil {
		return nil, err
	}
	return best(slices.Concat(hits...), limit), nil
}

// scatter calls keys rather than nodes, so each shard answers exactly once, even while it moves.
func scatter[R any](ctx context.Context, c rpc.Caller, m rpc.Method[Query, R], q *Query) ([]R, error) {
	replies := make([]R, shardCount)
	errs := make([]error, shardCount)
	var wg sync.WaitGroup
	for i := range shardCount {
		wg.Go(func() {
			reply, err := m.Call(ctx, c, q, rpc.Key(strconv.Itoa(i)))
			if errs[i] = err; err == nil {
				replies[i] = *reply
			}
		})
	}
	wg.Wait()
	return replies, errors.Join(errs...)
}

func best(hits []Hit, limit int) []Hit {
	slices.SortFunc(hits, func(x, y Hit) int { return cmp.Or(cmp.Compare(y.Score, x.Score), x.Doc-y.Doc) })
	return hits[:min(limit, len(hits))]
}

func tokenize(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return !unicode.IsLetter(r) })
}
