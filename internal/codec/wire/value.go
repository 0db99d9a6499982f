package wire

import "errors"

// ErrTooLarge means that the declared length of a value exceeds the limit.
var ErrTooLarge = errors.New("wire: value exceeds the limit")

// Scanner finds the end of one msgpack value in a stream without length prefixes. Call Next again
// as bytes arrive. It continues where it stopped, so the total time is linear in the length of the
// value, however small the pieces are. A value whose declared lengths exceed the limit is rejected
// before its bytes arrive.
//
// Invariant: pos is where the next header begins. pending is the number of headers still to come.
// open[1:depth+1] says how many of them belong to each open container, and open[0] how many to the
// stream.
//
// Call Reset before use.
type Scanner struct {
	limit    int
	maxDepth int
	pos      int
	pending  int
	depth    int
	open     [MaxDepth + 1]uint32
}

// Reset prepares for the next value. The value may have at most limit bytes and nest at most
// maxDepth arrays and maps, not counting empty ones. maxDepth is capped at MaxDepth.
func (s *Scanner) Reset(limit, maxDepth int) {
	s.limit, s.maxDepth = limit, max(0, min(maxDepth, MaxDepth))
	s.pos, s.pending, s.depth = 0, 1, 0
	s.open[0] = 1
}

// Next returns the length of the value if b holds all of it, and 0 otherwise. b must begin where
// the value does. After 0, call Next again with more bytes. Errors: ErrTooLarge, ErrTooDeep,
// ErrMalformed, and ErrLength for a length that could overflow an int.
func (s *Scanner) Next(b []byte) (int, error) {
	for s.pending > 0 {
		if s.pos >= len(b) {
			return 0, s.checkLimit(len(b))
		}
		size, children, err := scanHead(b[s.pos:])
		if err == ErrTruncated { // the rest of the header is still to come
			return 0, s.checkLimit(len(b))
		}
		if err != nil {
			return 0, err
		}
		if err := s.consume(size, children); err != nil {
			return 0, err
		}
	}
	if s.pos > len(b) {
		return 0, nil
	}
	return s.pos, nil
}

// checkLimit returns ErrTooLarge if an incomplete value, with seen bytes so far, cannot fit.
func (s *Scanner) checkLimit(seen int) error {
	if seen >= s.limit {
		return ErrTooLarge
	}
	return nil
}

// consume advances past a value's own size bytes, and expects its children nested values next.
func (s *Scanner) consume(size, children int) error {
	if size > s.limit || children > s.limit {
		return ErrTooLarge
	}
	s.pos += size
	s.pending += children - 1
	s.open[s.depth]--
	if s.pos+s.pending > s.limit { // each header takes at least one byte
		return ErrTooLarge
	}
	if children > 0 {
		if s.depth == s.maxDepth {
			return ErrTooDeep
		}
		s.depth++
		s.open[s.depth] = uint32(children) // at most limit
	}
	for s.depth > 0 && s.open[s.depth] == 0 {
		s.depth--
	}
	return nil
}
