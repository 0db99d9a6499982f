package router

import (
	"fmt"
	"sync"
	"testing"

	"pgregory.net/rapid"
)

// TestWithLazyEqualsNew checks that a table from WithLazy is identical to that of New, whichever
// tables it was made from, and whether or not their owners were ever needed.
func TestWithLazyEqualsNew(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		params := drawParams(t, 6)
		table := mustNew(t, drawMembers(t, 8), params)
		for range rapid.IntRange(1, 6).Draw(t, "steps") {
			members := drawMembers(t, 8)
			next := table.WithLazy
			if rapid.IntRange(0, 3).Draw(t, "with") == 0 {
				next = table.With
			}
			made, err := next(members)
			if err != nil {
				t.Fatal(err)
			}
			if fp, err := FingerprintOf(members, params); err != nil || fp != made.Fingerprint() {
				t.Fatalf("FingerprintOf gives %v, %v; the table has %v", fp, err, made.Fingerprint())
			}
			if rapid.Bool().Draw(t, "ask") {
				sameAsNew(t, made, members)
			}
			table = made
		}
		sameAsNew(t, table, table.Members())
		checkTable(t, table)
	})
}

// TestWithLazyRejectsInvalidMembers checks that WithLazy and FingerprintOf return an error for the
// same input as New.
func TestWithLazyRejectsInvalidMembers(t *testing.T) {
	table := mustNew(t, named(3), Params{})
	for _, members := range [][]Member{{{}}, {{Name: "a"}, {Name: "a"}}, {{Name: "a", Weight: -1}}} {
		_, want := New(members, Params{})
		_, later := table.WithLazy(members)
		_, print := FingerprintOf(members, Params{})
		if want == nil || later == nil || print == nil || later.Error() != want.Error() || print.Error() != want.Error() {
			t.Errorf("%v: New %v, Later %v, FingerprintOf %v", members, want, later, print)
		}
	}
	if _, err := FingerprintOf(nil, Params{Partitions: 3}); err == nil {
		t.Error("three partitions")
	}
}

// TestWithLazyRetainsOneAncestor checks that a table whose owners were never needed keeps only one
// earlier table alive: the last whose owners are known.
func TestWithLazyRetainsOneAncestor(t *testing.T) {
	first := mustNew(t, named(4), Params{Partitions: 64})
	table := first
	for i := range 5 {
		next, err := table.WithLazy(named(5 + i))
		if err != nil {
			t.Fatal(err)
		}
		if next.lazy.from != first {
			t.Fatalf("step %d hangs on another table", i)
		}
		table = next
	}
	table.Owner(0)
	if table.lazy.from != nil {
		t.Error("it keeps the table that it was made of")
	}
	next, err := table.WithLazy(named(3))
	if err != nil || next.lazy.from != table {
		t.Errorf("it hangs on another table: %v", err)
	}
}

// TestWithLazyConcurrentLookups looks up owners in a chain of tables from many goroutines at once.
// All must get the same answers.
func TestWithLazyConcurrentLookups(t *testing.T) {
	for round := range 20 {
		first := mustNew(t, named(4), Params{Partitions: 256})
		tables := []*Table{first}
		for i := range 4 {
			next, err := tables[i].WithLazy(named(5 + (i+round)%4))
			if err != nil {
				t.Fatal(err)
			}
			tables = append(tables, next)
		}
		last := tables[len(tables)-1]
		var wg sync.WaitGroup
		for g := range 8 {
			wg.Go(func() {
				for i := range tables {
					table := tables[(i+g)%len(tables)]
					table.Lookup(fmt.Sprint("key", g, i))
					table.Owned("m1")
				}
				if _, err := last.Diff(first); err != nil {
					t.Error(err)
				}
				if next, err := last.WithLazy(named(2 + g)); err != nil {
					t.Error(err)
				} else {
					next.Owner(1)
				}
			})
		}
		wg.Wait()
		for _, table := range tables {
			sameAsNew(t, table, table.Members())
		}
	}
}
