package main

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

var fortunes = flag.Bool("fortunes", false, "index the Debian package fortunes instead of generated text")

var queries = []string{"distributed computer system", "the meaning of life", "Love, love and MONEY", "xyzzyx"}

func documents(t *testing.T) []string {
	if *fortunes {
		docs, err := readFortunes()
		if err != nil {
			t.Fatal(err)
		}
		return docs
	}
	words := tokenize("the of and a life love system money computer meaning time cat dog distributed")
	random, docs := rand.New(rand.NewPCG(1, 2)), make([]string, 150)
	for i := range docs {
		for range 1 + random.IntN(20) {
			docs[i] += words[random.IntN(1+random.IntN(len(words)))] + " "
		}
	}
	return docs
}

// singleProcess returns the ten best hits. It shares only the tokenizer with the sharded index.
func singleProcess(docs []string, query string) []Hit {
	index, lengths, total := map[string]map[int]float64{}, make([]float64, len(docs)), 0.0
	hits := make([]Hit, len(docs))
	for id, doc := range docs {
		hits[id].Doc = id
		for _, word := range tokenize(doc) {
			if index[word] == nil {
				index[word] = map[int]float64{}
			}
			index[word][id]++
			lengths[id]++
			total++
		}
	}
	for _, term := range tokenize(query) {
		n, df := float64(len(docs)), float64(len(index[term]))
		for id, tf := range index[term] {
			hits[id].Score += math.Log(1+(n-df+0.5)/(df+0.5)) * tf * 2.2 / (tf + 1.2*(0.25+0.75*lengths[id]/(total/n)))
		}
	}
	hits = slices.DeleteFunc(hits, func(h Hit) bool { return h.Score == 0 })
	slices.SortStableFunc(hits, func(x, y Hit) int { return cmp.Compare(y.Score, x.Score) })
	return hits[:min(10, len(hits))]
}

func TestResultsEqualSingleProcessDuringJoinAndCrash(t *testing.T) {
	docs, want := documents(t), map[string][]Hit{}
	for _, query := range queries {
		want[query] = singleProcess(docs, query)
	}
	var builds atomic.Int32
	read := corpus(func() ([]string, error) {
		builds.Add(1)
		return docs, nil
	})
	cfg := sim.Config{
		CheckMemory: true,
		Link:        sim.Link{Latency: sim.Uniform(time.Millisecond, 5*time.Millisecond)},
		Setup: func(_ int, n *node.Node) {
			if err := read.serve(n); err != nil {
				t.Error(err)
			}
		},
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		check := func(phase string) {
			for _, query := range queries {
				if got, err := search(t.Context(), c.Node(0), query, 10); err != nil || !slices.Equal(got, want[query]) {
					t.Fatalf("%s, %q: got %v, %v; want %v", phase, query, got, err, want[query])
				}
			}
		}
		check("before the join")

		added, err := c.Add()
		if err != nil {
			t.Fatal(err)
		}
		c.Eventually(t, time.Minute, func() error {
			owners := c.Node(0).TableOf(service).Len()
			check("during the join")
			if owners != 4 {
				return fmt.Errorf("%d owners", owners)
			}
			return nil
		})
		if n := builds.Load(); n != shardCount {
			t.Errorf("%d builds of %d shards: a join should move shards, not rebuild them", n, shardCount)
		}

		time.AfterFunc(time.Millisecond, func() { c.Crash(added) }) // with calls in flight
		check("during the crash")
		c.MustConverge(t, time.Minute)
		check("after the crash")
		if builds.Load() == shardCount {
			t.Error("the crashed node held no shard")
		}
	})
}
