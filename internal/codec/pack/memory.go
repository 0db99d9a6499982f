package pack

import (
	"fmt"
	"math"
	"math/bits"
	"unsafe"
)

// A decoded value may use baseAllowance bytes of memory, or maxExpansion bytes per input byte if
// that is more. Without a limit, 8 MiB of one-byte elements could exhaust memory. Strings and byte
// slices are not counted, because they are no longer than in the input.
const (
	baseAllowance = 64 << 20
	maxExpansion  = 64
)

const (
	twoWords = unsafe.Sizeof("") // bytes of a string or an any, without the data they point to
	boxSize  = 24                // upper bound of the bytes allocated to box a scalar or slice in an any

	mapHeaderSize  = 48                    // bytes of an empty map
	minMapSlots    = 8                     // slots of the smallest non-empty map
	maxInlineSize  = 128                   // largest key or element, in bytes, that a map stores inline
	stringSlotSize = int64(2*twoWords + 1) // bytes of a map slot for a pair of strings or anys
)

// allowance returns how many bytes of memory the value may use for an input of that length.
func allowance(input int) int64 { return max(baseAllowance, maxExpansion*int64(input)) }

// reserve charges count values of size bytes to the memory budget before they are allocated. It
// fails if the budget is exceeded.
func (r *reader) reserve(count int, size uintptr) error {
	over, bytes := bits.Mul64(uint64(count), uint64(size))
	if over > 0 || bytes > math.MaxInt64 || int64(bytes) > r.budget {
		return r.errBudget()
	}
	r.budget -= int64(bytes)
	return nil
}

// reserveMap is reserve for a map of count entries. pair is the size of one slot in bytes.
func (r *reader) reserveMap(count int, pair int64) error {
	slots := minMapSlots
	if count > minMapSlots {
		slots = 2*count + count/3 // more than half may stay empty
	} else if count == 0 {
		slots = 0
	}
	if r.budget -= mapHeaderSize + int64(slots)*pair; r.budget < 0 {
		return r.errBudget()
	}
	return nil
}

// entrySize returns the bytes that a map entry occupies inline and behind pointers.
func entrySize(key, elem uintptr) (inline int64, indirect uintptr) {
	if key > maxInlineSize {
		key, indirect = 8, key
	}
	if elem > maxInlineSize {
		elem, indirect = 8, indirect+elem
	}
	return int64((key+elem+7)&^7 + 1), indirect
}

func (r *reader) errBudget() error {
	return fmt.Errorf("more than %d bytes of memory for %d bytes of input", allowance(len(r.buf)), len(r.buf))
}
