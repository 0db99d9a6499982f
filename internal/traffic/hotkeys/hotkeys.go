// Package hotkeys estimates the busiest keys of each service, in bounded memory and time.
package hotkeys

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/traffic/rebalance"
)

const (
	// Top is how many keys of a service are reported, by each measure: calls and handler time.
	Top = 10
	// window is the lifetime of one set of counters. Estimates cover the last one or two.
	window = 5 * time.Second
	// capacity is the maximum number of keys in a window. kept is the number of keys per measure that
	// survive when a full window is pruned.
	capacity = 1024
	kept     = 192
	// maxSamples is the number of samples in a window after which the sampling rate halves.
	maxSamples = 8192
	// maxKey is the length in bytes at which keys are truncated.
	maxKey = 256
)

// Key is the estimated load of one key.
type Key struct {
	Service   string  `json:"service"`
	Key       string  `json:"key"` // at most its first 256 bytes
	Partition uint32  `json:"partition"`
	Node      string  `json:"node"`    // the member that served most of its calls
	Calls     float64 `json:"calls_s"` // calls per second
	// Busy is the time in its handlers, in seconds per second. It includes waiting, as in an entity's
	// mailbox, and excludes inline handlers.
	Busy float64 `json:"busy"`
}

// Sketch counts a sample of one service's calls by key. Times are durations since any fixed origin.
// The zero value is empty. It is safe for concurrent use.
//
// Invariant: a sample is counted with the inverse of the sampling rate, so the sums are unbiased. A
// key loses its count only when its window is pruned and it is among the busiest by neither measure.
type Sketch struct {
	// Redact, if not nil, replaces keys that are credentials. Set it before the first Add.
	Redact func(key string) string

	shift atomic.Uint32 // one in 2^shift calls is sampled

	mu                sync.Mutex
	current, previous counters
	samples           int                 // in this window, modulo maxSamples
	meters            [2]*rebalance.Meter // also get the samples; may be nil
}

// SwapMeter replaces the meter in slot 0 or 1, and returns the old one, which may be nil.
func (s *Sketch) SwapMeter(slot int, next *rebalance.Meter) (old *rebalance.Meter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old = s.meters[slot]
	s.meters[slot] = next
	return old
}

// Call is a sampled call.
type Call struct {
	Partition uint32
	Took      time.Duration // in its handler
	Load      time.Duration // the part of Took in which it did not wait for its key's turn, or rebalance.Shed
}

// counters holds the sums of one window, in the fields Calls and Busy.
type counters struct {
	began time.Duration
	calls uint64
	keys  map[string]*Key
}

// maxShift bounds the error just after a burst, when the sampling rate is still low.
const maxShift = 9

// Sampled reports whether to Add a call. n is any number that differs between calls, such as a counter.
func (s *Sketch) Sampled(n uint64) bool {
	// The hash keeps the sample independent of periodic patterns in the keys.
	n *= 0x9e3779b97f4a7c15
	return bits.LeadingZeros64((n^n>>32)*0xd6e8feb86659fd93) >= int(s.shift.Load())
}

// Add counts a sampled call that has completed at now.
func (s *Sketch) Add(now time.Duration, key string, call Call) {
	if s.Redact != nil {
		key = s.Redact(strings.Clone(key)) // or the key of every call would escape to the heap
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rotateLocked(now)
	shift := s.shift.Load()
	c := &s.current
	key = key[:min(len(key), maxKey)]
	k := c.keys[key]
	if k == nil {
		if len(c.keys) == capacity {
			c.prune()
		}
		k = &Key{Key: strings.Clone(key), Partition: call.Partition}
		c.keys[k.Key] = k
	}
	weight := uint64(1) << shift
	c.calls += weight
	k.Calls += float64(weight)
	k.Busy += float64(weight) * call.Took.Seconds()
	for _, meter := range s.meters {
		if meter != nil {
			meter.Add(now, call.Partition, call.Load, float64(weight))
		}
	}
	if s.samples++; s.samples == maxSamples {
		s.samples = 0
		s.shift.Store(min(shift+1, maxShift))
	}
}

// rotateLocked starts a new window if the current one is over, with a sampling rate that suits it.
func (s *Sketch) rotateLocked(now time.Duration) {
	age := now - s.current.began
	if s.current.keys != nil && age < window {
		return
	}
	if s.current.keys == nil || age >= 2*window {
		s.previous = counters{began: now}
		s.current = counters{began: now}
	} else {
		s.previous = s.current
		s.current = counters{began: s.current.began + window}
	}
	s.current.keys = map[string]*Key{}
	s.samples = 0
	s.shift.Store(uint32(min(bits.Len64(s.previous.calls/maxSamples), maxShift)))
}

func (c *counters) prune() {
	keep := busiest(slices.Collect(maps.Values(c.keys)), kept)
	clear(c.keys)
	for _, k := range keep {
		c.keys[k.Key] = k
	}
}

// busiest reorders keys, and returns the top n by calls, followed by the rest of the top n by time.
func busiest(keys []*Key, n int) []*Key {
	n = min(n, len(keys))
	sortBy(keys, func(k *Key) float64 { return k.Busy })
	topByTime := slices.Clone(keys[:n])
	sortBy(keys, func(k *Key) float64 { return k.Calls })
	return append(keys[:n:n], slices.DeleteFunc(topByTime, func(k *Key) bool { return k.Busy == 0 || slices.Contains(keys[:n], k) })...)
}

func sortBy(keys []*Key, measure func(*Key) float64) {
	slices.SortFunc(keys, func(a, b *Key) int {
		if order := cmp.Compare(measure(b), measure(a)); order != 0 {
			return order
		}
		return strings.Compare(a.Key, b.Key)
	})
}

// appendRates appends the counters of both windows, so a key may appear twice.
func (s *Sketch) appendRates(all []Key, now time.Duration, service, node string) []Key {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rotateLocked(now)
	seconds := max(now-s.previous.began, time.Second).Seconds()
	for _, keys := range []map[string]*Key{s.previous.keys, s.current.keys} {
		for _, k := range keys {
			all = append(all, Key{Service: service, Key: k.Key, Partition: k.Partition, Node: node, Calls: k.Calls / seconds, Busy: k.Busy / seconds})
		}
	}
	return all
}

// Set holds the sketches of a node's services. The zero value is empty. It is safe for concurrent use.
type Set struct{ sketches sync.Map }

func (s *Set) Of(service string) *Sketch {
	sketch, _ := s.sketches.LoadOrStore(service, new(Sketch))
	return sketch.(*Sketch)
}

// Report returns the busiest keys as Merge does, with Key.Node set to node.
func (s *Set) Report(now time.Duration, node string) (all []Key) {
	for service, sketch := range s.sketches.Range {
		all = sketch.(*Sketch).appendRates(all, now, service.(string), node)
	}
	return Merge(all)
}

// Merge adds up the entries of each key. It returns the Top keys by calls and by time of each
// service, sorted by service and then by calls. It drops entries whose numbers are not plausible.
func Merge(entries []Key) []Key {
	services := map[string]map[string]*Key{}
	for _, e := range entries {
		if !(e.Calls > 0 && e.Calls < 1e12 && e.Busy >= 0 && e.Busy < 1e12) {
			continue
		}
		if services[e.Service] == nil {
			services[e.Service] = map[string]*Key{}
		}
		if sum := services[e.Service][e.Key]; sum != nil {
			if sum.Calls > e.Calls {
				e.Node = sum.Node
			}
			e.Calls += sum.Calls
			e.Busy += sum.Busy
		}
		services[e.Service][e.Key] = &e
	}
	merged := []Key{}
	for _, service := range slices.Sorted(maps.Keys(services)) {
		top := busiest(slices.Collect(maps.Values(services[service])), Top)
		sortBy(top, func(k *Key) float64 { return k.Calls })
		for _, k := range top {
			merged = append(merged, *k)
		}
	}
	return merged
}
