package compress

import (
	"errors"
	"fmt"
	"sync"

	"github.com/klauspost/compress/s2"
)

// Codec compresses and decompresses bodies. The zero value is ready to use.
type Codec struct {
	encoders sync.Pool // of *zstd.Encoder
	decoders sync.Pool // of *zstd.Decoder
}

// Append compresses src and appends the result to dst. The result may be longer than src, so
// compare the lengths if that matters. src must not overlap the spare capacity of dst. The only
// error is ErrUnknown.
func (c *Codec) Append(dst, src []byte, alg Algorithm) ([]byte, error) {
	switch alg {
	case None:
		return append(dst, src...), nil
	case S2:
		dst = growExact(dst, s2.MaxEncodedLen(len(src)))
		compressed := s2.Encode(dst[len(dst):cap(dst)], src)
		return dst[:len(dst)+len(compressed)], nil
	case Zstd:
		return c.appendZstd(dst, src), nil
	}
	return dst, unknown(alg)
}

// Expand decompresses src, the output of Append, and appends the body to dst. The body may have at
// most limit bytes. After an error it returns dst unchanged, but may have overwritten its spare
// capacity. Errors: ErrTooLarge, ErrCorrupt, ErrUnknown.
func (c *Codec) Expand(dst, src []byte, alg Algorithm, limit int) ([]byte, error) {
	switch alg {
	case None:
		if len(src) > limit {
			return dst, ErrTooLarge
		}
		return append(dst, src...), nil
	case S2:
		return expandS2(dst, src, limit)
	case Zstd:
		return c.expandZstd(dst, src, limit)
	}
	return dst, unknown(alg)
}

func unknown(alg Algorithm) error { return fmt.Errorf("%w: %v", ErrUnknown, alg) }

func expandS2(dst, src []byte, limit int) ([]byte, error) {
	size, err := s2.DecodedLen(src)
	switch {
	case err == s2.ErrTooLarge || err == nil && size > limit:
		return dst, ErrTooLarge
	case err != nil:
		return dst, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	grown := growExact(dst, size)
	body, err := s2.Decode(grown[len(dst):len(dst)+size], src)
	if err != nil {
		return dst, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return grown[:len(dst)+len(body)], nil
}

// growExact returns dst with capacity for n more bytes. Unlike slices.Grow, it allocates exactly
// that much.
func growExact(dst []byte, n int) []byte {
	if cap(dst)-len(dst) >= n {
		return dst
	}
	moved := make([]byte, len(dst), len(dst)+n)
	copy(moved, dst)
	return moved
}

// Errors of this package.
var (
	// ErrUnknown means that there is no such algorithm.
	ErrUnknown = errors.New("compress: unknown algorithm")
	// ErrTooLarge means that the decompressed body exceeds the limit.
	ErrTooLarge = errors.New("compress: expanded size exceeds the limit")
	// ErrCorrupt means that the input is not valid output of the algorithm.
	ErrCorrupt = errors.New("compress: corrupt input")
)

// Algorithm identifies how a body is compressed. The numbers are sent on the wire, so only append
// new ones.
type Algorithm uint8

// The algorithms.
const (
	None Algorithm = iota
	S2             // fast; for networks within a data center
	Zstd           // smaller output at several times the cost
)

// String returns the algorithm's name.
func (a Algorithm) String() string {
	switch a {
	case None:
		return "none"
	case S2:
		return "s2"
	case Zstd:
		return "zstd"
	}
	return fmt.Sprintf("algorithm %d", uint8(a))
}
