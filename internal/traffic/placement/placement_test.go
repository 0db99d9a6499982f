package placement

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/transport/wire"
)

func TestMergeIgnoresOrder(t *testing.T) {
	records := []Record{
		{Kind: KindRollout, Service: "s", Counter: 1, Author: "z", Rollout: Rollout{Version: "v1", Percent: 1}},
		{Kind: KindRollout, Service: "s", Counter: 2, Author: "a", Rollout: Rollout{Version: "v2", Percent: 2}},
		{Kind: KindRollout, Service: "s", Counter: 2, Author: "b", Rollout: Rollout{Version: "v2", Percent: 3}},
		{Kind: KindPlan, Service: "s", Counter: 1, Author: "a", Plan: Plan{Weights: map[string]int{"a": 1}}},
		{Kind: KindPlan, Service: "s", Counter: 1, Author: "a", Plan: Plan{Weights: map[string]int{"a": 2}}}, // after a restart
		{Kind: KindPause, Counter: 1, Author: "a", Paused: true},
	}
	want, _ := Set{}.Merge(records...)
	for seed := range uint64(100) {
		rand.New(rand.NewPCG(seed, 0)).Shuffle(len(records), func(i, j int) { records[i], records[j] = records[j], records[i] })
		a, _ := Set{}.Merge(records[:3]...)
		b, _ := Set{}.Merge(records[3:]...)
		got, err := a.Merge(b.Except(a.Hashes())...)
		if err != nil || got.Digest() != want.Digest() || !slices.Equal(got.Hashes(), want.Hashes()) || !got.Paused() ||
			got.Get(KindRollout, wire.ServiceID("s")).Rollout.Percent != 3 {
			t.Fatalf("got %+v, %v; want %+v", got.All(), err, want.All())
		}
	}
}

func TestMergeIsBounded(t *testing.T) {
	var many []Record
	for i := range MaxRecords + 1 {
		many = append(many, Record{Kind: KindPlan, Service: fmt.Sprint(i), Author: "a"})
	}
	for i, records := range [][]Record{
		many,
		{many[0], {Kind: KindPlan, Service: "s"}},
		{{Kind: KindPause, Author: "a", Counter: math.MaxUint64}},
		{{Kind: KindRollout, Service: "s", Author: "a", Rollout: Rollout{Version: "v", Percent: 101}}},
		{{Kind: KindPlan, Service: "s", Author: "a", Plan: Plan{Overrides: []Override{{Member: "a", Reason: ReasonHot, Share: math.NaN()}}}}},
		{{Kind: KindPlan, Service: "s", Author: "a", Plan: Plan{Overrides: slices.Repeat([]Override{{Member: "a", Reason: ReasonHot}}, MaxEntries+1)}}},
	} {
		if got, err := (Set{}).Merge(records...); err == nil || got.Digest() != 0 {
			t.Errorf("case %d was merged", i)
		}
	}
}

func TestMergeSkipsUnknownKinds(t *testing.T) {
	known := Record{Kind: KindPlan, Service: "s", Author: "a"}
	want, _ := Set{}.Merge(known)
	if got, err := (Set{}).Merge(Record{Kind: "newer", Service: "s", Author: "a"}, known); err != nil || got.Digest() != want.Digest() {
		t.Errorf("got %+v, %v", got, err)
	}
}
