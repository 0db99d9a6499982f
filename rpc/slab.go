package rpc

const (
	slabBytes   = 4 << 10
	slabHeaders = 64
	// maxSlabMessage is the size in bytes of the largest message that is copied into a slab.
	maxSlabMessage = 256
)

// slab batches the allocations of small messages. A message that the application retains pins its
// whole slab: at most slabBytes plus the slice headers.
//
// Invariant: no two copies overlap, and none can grow into the next.
type slab struct {
	bytes   []byte
	headers [][]byte
}

// copy returns a pointer to a copy of b. The caller owns the copy.
func (s *slab) copy(b []byte) *[]byte {
	if len(b) > maxSlabMessage {
		return copyOf(b)
	}
	if cap(s.bytes)-len(s.bytes) < len(b) {
		s.bytes = make([]byte, 0, slabBytes)
	}
	if len(s.headers) == cap(s.headers) {
		s.headers = make([][]byte, 0, slabHeaders)
	}
	at := len(s.bytes)
	s.bytes = append(s.bytes, b...)
	s.headers = append(s.headers, s.bytes[at:len(s.bytes):len(s.bytes)])
	return &s.headers[len(s.headers)-1]
}
