package bufpool

import "sync/atomic"

// A Hint shrinks by 1/hintDecay for each result that is less than half as long.
const hintDecay = 16

// Hint predicts the length of an encoding from those of the recent ones, because growing a large slice step by step costs
// several copies. The zero value is ready, and safe for concurrent use.
type Hint struct{ bytes atomic.Int64 }

// Fill calls encode with an empty slice, to which it must append. The caller should release the result with Put.
func (h *Hint) Fill(encode func(dst []byte) ([]byte, error)) ([]byte, error) {
	expected := h.bytes.Load()
	buf := GetLikely(int(expected))
	out, err := encode(buf)
	if err != nil {
		Put(buf)
		return nil, err
	}
	// Steady lengths write nothing, so that the processors share the cache line.
	if length := int64(len(out)); length > expected {
		h.bytes.Store(length)
	} else if length < expected/2 && expected > smallest {
		h.bytes.Store(expected - expected/hintDecay)
	}
	switch {
	case cap(out) != cap(buf): // encode has moved the content
		Put(buf)
	case cap(out) > 4*max(len(out), smallest): // A call may hold its body for long.
		defer Put(buf)
		return Clone(out), nil
	}
	return out, nil
}
