package state

import (
	"slices"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// blobItemBytes is the size of each item of a blob but the last. It is part of the format. bbolt needs adjacent
// pages for an item, and rewrites it with its neighbors.
const blobItemBytes = 32 << 10

// Blob refers to a byte string in tableBlobs. The zero Blob is empty.
//
// Invariant: its items never change, and no other blob ever has its ID.
type Blob struct {
	ID   uint64
	Size int
}

func (c *coder) blob(v *Blob) {
	number(c, &v.ID)
	number(c, &v.Size)
}

func (b Blob) key(offset int) string { return tableBlobs + sortable(b.ID) + sortable(uint64(offset)) }

// appendBlob retains data. b.Size must be a multiple of blobItemBytes.
func (s *session) appendBlob(b Blob, data []byte) Blob {
	for value := range slices.Chunk(data, blobItemBytes) {
		s.DB.Put(kv.Item{Key: b.key(b.Size), Value: value})
		b.Size += len(value)
	}
	return b
}

// readBlob returns the items that cover size bytes from an offset, unless the blob was deleted.
func (s *session) readBlob(b Blob, offset, size int) (data []byte, ok bool) {
	data = make([]byte, 0, size)
	for len(data) < size {
		it, ok := s.view.Get(b.key(offset + len(data)))
		if !ok {
			return nil, false
		}
		data = append(data, it.Value...)
	}
	return data, true
}

func (s *session) mustReadBlob(b Blob) []byte {
	data, ok := s.readBlob(b, 0, b.Size)
	if !ok {
		panic("a part of a large value is missing")
	}
	return data
}

func (s *session) deleteBlob(b Blob) {
	for offset := 0; offset < b.Size; offset += blobItemBytes {
		s.DB.Delete(b.key(offset))
	}
}
