package stats

import (
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// maxMethods is how many methods have counters of their own. Names come from gateways and
	// clients as well, so the methods beyond it share one set.
	maxMethods = 200
	// otherMethods is the name of that set.
	otherMethods = "other"
	// codeCount is the number of counters by code: one for each known code, at its number, and one
	// for all others.
	codeCount = int(rpc.NotOwner) + 2
	destKinds = int(rpc.ToOwners) + 1
)

// ByCode counts calls by how they ended.
type ByCode [codeCount]metrics.Counter

func (c *ByCode) Add(code rpc.Code) { c[min(uint64(code), uint64(codeCount-1))].Add(1) }

// Each yields the counts that are not zero, with the names of their codes.
func (c *ByCode) Each(yield func(code string, n uint64)) {
	for i := range c {
		if n := c[i].Load(); n > 0 {
			name := "other"
			if i < codeCount-1 {
				name = rpc.Code(i).String()
			}
			yield(name, n)
		}
	}
}

// Method holds what a node counts of one method, as a caller and as a server.
type Method struct {
	name   string
	failed [destKinds]ByCode          // calls made that failed
	others [destKinds]metrics.Counter // calls made to other destinations than keys
	Took   metrics.Histogram          // calls made, from beginning to end
	P95    *metrics.Recent            // of took

	Served  ByCode
	Running metrics.Histogram // handlers that are not inline
}

func newMethodStats(name string) *Method {
	m := &Method{name: name}
	m.P95 = metrics.NewRecent(&m.Took, 0.95)
	return m
}

// Methods holds the counters of all methods. Reading is lock-free: the map is replaced, never
// changed.
//
// Invariant: it has at most maxMethods entries and otherMethods.
type Methods struct {
	latest [64]atomic.Pointer[knownMethod] // by address of the Spec: faster than by name

	mu  sync.Mutex
	all atomic.Pointer[map[string]*Method]
}

// knownMethod holds the counters that were last used for the calls of one Spec.
type knownMethod struct {
	spec  *rpc.Spec
	stats *Method
}

// OfSpec is of for the name of a spec.
func (m *Methods) OfSpec(s *rpc.Spec) *Method {
	slot := &m.latest[uintptr(unsafe.Pointer(s))>>5%uintptr(len(m.latest))]
	if known := slot.Load(); known != nil && known.spec == s {
		return known.stats
	}
	stats := m.Of(s.Name())
	slot.Store(&knownMethod{s, stats})
	return stats
}

// Of returns the counters of a method.
func (m *Methods) Of(name string) *Method {
	if s := (*m.all.Load())[name]; s != nil {
		return s
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	all := *m.all.Load()
	if s := all[name]; s != nil {
		return s
	}
	if len(all) > maxMethods {
		return all[otherMethods]
	}
	next := maps.Clone(all)
	next[name] = newMethodStats(name)
	m.all.Store(&next)
	return next[name]
}

// sorted returns the counters in the order of their names.
func (m *Methods) sorted() []*Method {
	all := *m.all.Load()
	sorted := make([]*Method, 0, len(all))
	for _, name := range slices.Sorted(maps.Keys(all)) {
		sorted = append(sorted, all[name])
	}
	return sorted
}

// TraceOf returns the id of the trace that metadata name, if that is sampled. They may come from
// strangers.
func TraceOf(m rpc.Metadata) string {
	if len(m) == 0 {
		return ""
	}
	parent := m["traceparent"] // version-trace-span-flags, as the W3C has it
	if len(parent) < 55 || !strings.ContainsRune("13579bdf", rune(parent[54])) {
		return ""
	}
	trace := parent[3:35]
	if _, err := hex.DecodeString(trace); err != nil {
		return ""
	}
	return strings.Clone(trace) // the rest need not stay
}

// RecordCall counts a call that this node made. Counting costs time, because processors compete for the
// memory. So it does not count what can be derived.
func (m *Method) RecordCall(kind rpc.DestKind, err error, took time.Duration) {
	m.Took.Observe(took)
	if kind != rpc.ToKey {
		m.others[kind].Add(1)
	}
	if err != nil {
		m.failed[kind].Add(rpc.CodeOf(err))
	}
}

// eachMade yields how many calls were made, by destination and code.
func (m *Method) eachMade(yield func(kind rpc.DestKind, code string, n uint64)) {
	var s metrics.Snapshot
	m.Took.Snapshot(&s)
	keyed := s.Count()
	for kind := range m.others {
		keyed -= min(m.others[kind].Load(), keyed)
	}
	for kind := range m.failed {
		good := m.others[kind].Load()
		if rpc.DestKind(kind) == rpc.ToKey {
			good = keyed
		}
		m.failed[kind].Each(func(code string, n uint64) {
			good -= min(n, good) // the two counters do not change at the same instant
			yield(rpc.DestKind(kind), code, n)
		})
		if good > 0 {
			yield(rpc.DestKind(kind), rpc.OK.String(), good)
		}
	}
}
