package compress

import (
	"errors"
	"fmt"
)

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
