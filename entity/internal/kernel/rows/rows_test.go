package rows

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/membudget"
)

// model is a map "m" and a list "l" in their simplest form.
type model struct {
	m     map[string]string
	l     []string
	first int
}

// step performs a random operation on both, and returns the results of a read.
func (m *model) step(t *Txn, r *rand.Rand) (got, want []Row, err error) {
	key := func() string { return []string{"a", "ab", "abc", "b", "ba", "c", "d", "e", "é", "😀"}[r.IntN(10)] }
	bound := func() string { return []string{"", "", "", key()}[r.IntN(4)] }
	k, value, limit, reverse := key(), fmt.Sprint(r.Uint32()), r.IntN(5), r.IntN(2) == 0
	switch n := r.IntN(100); {
	case n < 20:
		m.m[k], err = value, t.Set("m", k, []byte(value))
	case n < 32:
		delete(m.m, k)
		err = t.Set("m", k, nil)
	case n < 33:
		m.m, err = map[string]string{}, t.Clear("m", false)
	case n < 34:
		m.l, m.first, err = nil, 0, t.Clear("l", true)
	case n < 37:
		m.first, err = max(m.first, len(m.l)-2*limit), t.Trim("l", int64(2*limit))
	case n < 50:
		m.l = append(m.l, value)
		_, err = t.Push("l", []byte(value))
	case n < 65:
		if got, err = t.Get("m", k); m.m[k] != "" {
			want = []Row{{Key: k, Value: []byte(m.m[k])}}
		}
	case n < 85:
		q := Range{bound(), bound(), bound(), bound(), limit, reverse}
		got, err = t.Range("m", q)
		for _, k := range slices.Sorted(maps.Keys(m.m)) {
			if strings.HasPrefix(k, q.Prefix) && k >= q.From && (q.To == "" || k < q.To) && (q.After == "" || k != q.After && k < q.After == reverse) {
				want = append(want, Row{Key: k, Value: []byte(m.m[k])})
			}
		}
	default:
		from, to := r.IntN(len(m.l)+1), r.IntN(2*len(m.l)+1)
		got, err = t.Slice("l", int64(from), int64(to), limit, reverse)
		for i := max(from, m.first); i < min(to, len(m.l)); i++ {
			want = append(want, Row{Index: int64(i), Value: []byte(m.l[i])})
		}
	}
	if reverse {
		slices.Reverse(want)
	}
	if limit > 0 {
		want = want[:min(len(want), limit)]
	}
	return got, want, err
}

// stack is a durable entity: uncommitted writes over a cache over a store with short pages.
type stack struct {
	Copy    // the directory is that of the latest writes
	cache   *Cache
	version store.Version
	pending []func() // commit the layers
	layers  []*Layer
	loads   int
}

func newStack() *stack { return &stack{cache: NewCache(membudget.New(1 << 30))} }

func (s *stack) begin() *Txn {
	source := func(q store.RowQuery) (Page, error) {
		if page, version, ok := s.cache.Read("k", q); ok && version == s.version {
			return page, nil
		}
		s.loads++
		page, err := s.Read(store.RowQuery{Range: q.Range, Reverse: q.Reverse, Limit: min(q.Limit, 3)})
		s.cache.Fill("k", s.version, q, page)
		return page, err
	}
	for _, l := range s.layers {
		source = l.Over(source)
	}
	return Begin(s.Directory, source)
}

// finish adds the writes, and commits all but the last keep.
func (s *stack) finish(t *Txn, keep int) {
	d, w := t.Finish()
	l := new(Layer)
	l.Write(w.Rows...)
	s.Directory, s.layers = ParseDirectory(d.Append(nil)), append(s.layers, l)
	s.pending = append(s.pending, func() {
		s.Apply(w, d)
		s.cache.Advance("k", s.version, s.version+1, *w)
		s.version++
	})
	for ; len(s.pending) > keep; s.pending, s.layers = s.pending[1:], s.layers[1:] {
		s.pending[0]()
	}
}

func TestLayersAgreeWithAModel(t *testing.T) {
	for seed := range uint64(60) {
		r, m, s := rand.New(rand.NewPCG(seed, 0)), &model{m: map[string]string{}}, newStack()
		for run := range 100 {
			txn := s.begin()
			for range r.IntN(8) {
				if got, want, err := m.step(txn, r); err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
					t.Fatalf("seed %d, run %d: got %v, %v; want %v", seed, run, got, err, want)
				}
			}
			if s.finish(txn, r.IntN(4)); r.IntN(10) == 0 {
				s.version++ // empties the cache
			}
		}
		s.finish(s.begin(), 0)
		stored := 0
		for _, l := range s.Table {
			stored += spansOf(l).Len()
		}
		if want := len(m.m) + len(m.l) - m.first; stored != want {
			t.Fatalf("seed %d: %d rows are stored; want %d", seed, stored, want)
		}
	}
}

func TestCacheServesTheTailOfAListAndAbsentKeys(t *testing.T) {
	s := newStack()
	for i := range 100 {
		txn := s.begin()
		_, _ = txn.Push("l", []byte("x"))
		_ = txn.Set("m", "present", []byte("x"))
		_, _ = txn.Slice("l", 0, End, 50, true)
		_, _ = txn.Get("m", "absent")
		s.finish(txn, i%3)
	}
	if s.loads != 2 {
		t.Errorf("%d loads; want one for each collection", s.loads)
	}
}

func TestCacheIsBounded(t *testing.T) {
	c := NewCache(membudget.New(1 << 30))
	value := make([]byte, maxValueBytes)
	for i := range 300 {
		key := fmt.Sprint(i / 100 * i) // first one entity, and then many
		c.Fill(key, 1, store.RowQuery{Range: store.Range{From: "a", To: "b"}}, Page{})
		c.Advance(key, 1, 1, Writes{Rows: []store.Row{{Key: fmt.Sprint(i), Value: value}}})
		held := 0
		for _, e := range c.entities {
			held += (e.Value.(*cached).layer.size / maxValueBytes) * maxValueBytes
		}
		if held > maxCacheBytes || i < 100 && held > maxCachedEntityBytes {
			t.Fatalf("%d bytes after %d rows", held, i)
		}
	}
}

func TestDamageIsNamed(t *testing.T) {
	txn := Begin(nil, nil)
	_, _ = txn.Push("l", []byte("x"))
	d, _ := txn.Finish()
	if _, err := Begin(d, Table{}.Read).At("l", 0); !strings.Contains(fmt.Sprint(err), "has lost rows") {
		t.Errorf("without its rows: %v", err)
	}
	for stored := d.Append(nil); len(stored) > 1; {
		stored = stored[:len(stored)-1]
		damaged := ParseDirectory(stored)
		if _, err := Begin(damaged, nil).Length("l"); err == nil || !slices.Equal(damaged.Append(nil), stored) {
			t.Errorf("%x: %v, and is stored again as %x", stored, err, damaged.Append(nil))
		}
	}
}

func TestUnionKeepsCommonRowsOnce(t *testing.T) {
	write := func(c Copy, value string) Copy {
		txn, table := Begin(c.Directory, c.Read), c.Clone()
		_, _ = txn.Push("l", []byte(value))
		_, _ = txn.Set("m", value, []byte(value)), txn.Set("m", "z", []byte(value))
		d, w := txn.Finish()
		table.Apply(w, d)
		return Copy{d, table, c.Directory}
	}
	common := write(Copy{}, "a")
	for want, union := range map[string]Copy{
		"abc abcc ": Union(write(common, "c"), write(common, "b")),
		"abb abb ":  Union(write(common, "b"), write(common, "b")),
		"ac acc ":   Union(write(Copy{}, "c"), common),
		"a aa ":     Union(common, Copy{}),
	} {
		var got []byte
		for _, c := range union.All() {
			for row := range union.Rows(c) {
				got = append(got, row.Value...)
			}
			got = append(got, ' ')
		}
		if string(got) != want {
			t.Errorf("got %q; want %q", got, want)
		}
	}
}
