package metrics

import "strconv"

// ByStatus counts responses by their HTTP status. Status 0 stands for those without a known one.
type ByStatus [600]Counter

// Add counts a response.
func (b *ByStatus) Add(status int) {
	if status < 0 || status >= len(b) {
		status = 0
	}
	b[status].Add(1)
}

// Counters adds the counts that are not zero to the current family, whose label is the status.
func (s *Sink) Counters(b *ByStatus) {
	for status := range b {
		if n := b[status].Load(); n > 0 {
			s.Counter(n, strconv.Itoa(status))
		}
	}
}
