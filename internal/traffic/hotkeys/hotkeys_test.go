package hotkeys

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"
)

// zipf returns a source of the ranks 1 to 100,000, with the exponent 0.99.
func zipf() func() int {
	sums, rnd := make([]float64, 100_001), rand.New(rand.NewPCG(1, 2))
	for rank := 1; rank < len(sums); rank++ {
		sums[rank] = sums[rank-1] + math.Pow(float64(rank), -0.99)
	}
	return func() int {
		rank, _ := slices.BinarySearch(sums, rnd.Float64()*sums[len(sums)-1])
		return rank
	}
}

func TestNamesTheTenHottestKeysOfAZipfLoad(t *testing.T) {
	for _, rate := range []int{2000, 100_000} {
		var nodes [5]Set
		const seconds = 9
		next, exact := zipf(), map[string]float64{}
		for i := range seconds * rate {
			rank := next()
			key, s := strconv.Itoa(rank), nodes[rank%len(nodes)].Of("cart")
			if exact[key]++; s.Sampled(uint64(i)) {
				s.Add(time.Duration(i)*time.Second/time.Duration(rate), key, Call{})
			}
		}
		var all []Key
		for i := range nodes {
			all = append(all, nodes[i].Report(seconds*time.Second, fmt.Sprint(i))...)
		}
		top, least := Merge(all), math.Inf(1)
		for _, k := range top {
			if math.Abs(k.Calls*seconds/exact[k.Key]-1) > 0.15 {
				t.Errorf("at %d calls/s: %+v had %v calls", rate, k, exact[k.Key])
			}
			least = min(least, exact[k.Key])
			delete(exact, k.Key)
		}
		for key, calls := range exact {
			if calls > least || len(top) != Top {
				t.Fatalf("at %d calls/s: %s is missing from %v", rate, key, top)
			}
		}
	}
}

func TestRareSlowKeyIsKeptUntilItExpires(t *testing.T) {
	var set Set
	s := set.Of("cart")
	s.Add(0, "slow", Call{Took: 2 * time.Second})
	for i := range 6000 {
		s.Add(time.Second, fmt.Sprint(i/2), Call{Took: time.Millisecond})
	}
	if len(s.current.keys) > capacity {
		t.Errorf("it holds %d keys", len(s.current.keys))
	}
	if got := set.Report(8*time.Second, "a"); got[len(got)-1] != (Key{"cart", "slow", 0, "a", 0.125, 0.25}) {
		t.Errorf("got %v", got)
	}
	if got := set.Report(11*time.Second, "a"); len(got) > 0 {
		t.Errorf("after 10 s without calls: %v", got)
	}
}

func TestMergeAddsUpNodesAndDropsInvalidNumbers(t *testing.T) {
	got := Merge([]Key{{"s", "k", 0, "a", 5, 1}, {"s", "k", 0, "b", 2, 1}, {"s", "x", 0, "b", math.NaN(), 0}, {"s", "y", 0, "b", 1, math.Inf(1)}})
	if !slices.Equal(got, []Key{{"s", "k", 0, "a", 7, 2}}) {
		t.Errorf("got %v", got)
	}
}

// BenchmarkCall measures the mean cost per call of a node that serves a Zipf load at a given rate.
func BenchmarkCall(b *testing.B) {
	keys, next := make([]string, 1<<20), zipf()
	for i := range keys {
		keys[i] = fmt.Sprint("user-", next())
	}
	for _, rate := range []time.Duration{1000, 200_000} {
		b.Run(fmt.Sprintf("rate=%d", rate), func(b *testing.B) {
			var s Sketch
			for i := 0; b.Loop(); i++ {
				if s.Sampled(uint64(i)) {
					s.Add(time.Duration(i)*(time.Second/rate), keys[i%len(keys)], Call{Took: time.Millisecond})
				}
			}
		})
	}
}
