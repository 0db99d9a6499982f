package metrics

import "strconv"

// ByStatus counts responses by HTTP status code. Index 0 counts missing and out-of-range codes.
type ByStatus [600]Counter

// Add counts a response.
func (b *ByStatus) Add(status int) {
	if status < 0 || status >= len(b) {
		status = 0
	}
	b[status].Add(1)
}

// Counters adds the non-zero counts of b to the current family, whose only label must be the
// status code.
func (s *Sink) Counters(b *ByStatus) {
	for status := range b {
		if n := b[status].Load(); n > 0 {
			s.Counter(n, strconv.Itoa(status))
		}
	}
}
