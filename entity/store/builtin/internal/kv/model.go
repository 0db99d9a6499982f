package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/disk"
)

// modelFile stands in for bbolt on a simulated disk, which cannot be mapped into memory. It keeps
// all items in a sorted slice, and each write replaces the whole file.
type modelFile struct {
	fsys    disk.FS
	path    string
	items   atomic.Pointer[modelView]
	bytes   atomic.Int64
	id      uint64 // of the file that items came from
	content []byte // of that file
}

func openModel(fsys disk.FS, path string) (file, error) {
	content, err := disk.ReadUpTo(fsys, path, math.MaxInt32)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	f := &modelFile{fsys: fsys, path: path}
	if err := f.load(content); err != nil {
		return nil, err
	}
	return f, nil
}

// load parses the file: keys and values in turn, each after its length as a uvarint. Like bbolt, it has no checksums.
func (f *modelFile) load(content []byte) error {
	var items modelView
	for rest := content; len(rest) > 0; {
		var it change
		for _, field := range []*[]byte{&it.key, &it.value} {
			size, n := binary.Uvarint(rest)
			if n <= 0 || size > uint64(len(rest)-n) {
				return fmt.Errorf("%w: a length is invalid", disk.ErrCorrupt)
			}
			*field, rest = rest[n:][:size:size], rest[n:][size:]
		}
		items = append(items, it)
	}
	f.id, _ = f.fsys.ID(f.path)
	f.content = content
	f.items.Store(&items)
	f.bytes.Store(int64(len(content)))
	return nil
}

// reread adopts the bits that a test has flipped in place.
func (f *modelFile) reread(_, _ int64) error {
	simulated, ok := f.fsys.(interface{ Get(name string) []byte })
	if id, _ := f.fsys.ID(f.path); !ok || id != f.id {
		return nil
	}
	if content := simulated.Get(f.path); !bytes.Equal(content, f.content) {
		return f.load(content)
	}
	return nil
}

func (f *modelFile) write(changes []change) error {
	if err := f.reread(0, 0); err != nil { // Otherwise each write would repair the whole file.
		return err
	}
	slices.SortFunc(changes, func(a, b change) int { return bytes.Compare(a.key, b.key) })
	old := *f.items.Load()
	items := make([]change, 0, len(old)+len(changes))
	merged := 0
	for _, c := range changes { // A damaged key keeps its place, as in bbolt.
		search := modelCursor{items: old}
		found, _ := search.Seek(c.key)
		at := max(search.index, merged)
		items = append(append(items, old[merged:at]...), c)
		if merged = at; bytes.Equal(found, c.key) {
			merged++
		}
	}
	content := make([]byte, 0, len(f.content))
	for _, it := range append(items, old[merged:]...) {
		if it.value != nil {
			content = append(binary.AppendUvarint(content, uint64(len(it.key))), it.key...)
			content = append(binary.AppendUvarint(content, uint64(len(it.value))), it.value...)
		}
	}
	if err := disk.WriteFile(f.fsys, f.path, content); err != nil {
		return err
	}
	return f.load(content)
}

func (f *modelFile) begin() (fileView, error) { return *f.items.Load(), nil }
func (f *modelFile) size() int64              { return f.bytes.Load() }
func (f *modelFile) reusable() int64          { return 0 }
func (f *modelFile) close() error             { return nil }

func (*modelFile) beginPageCheck() (func() error, error) { return func() error { return nil }, nil }

type modelView []change

func (v modelView) cursor() cursor { return &modelCursor{items: v} }
func (v modelView) close()         {}

type modelCursor struct {
	items modelView
	index int
}

func (c *modelCursor) moveTo(index int) (k, v []byte) {
	c.index = index
	if index < 0 || index >= len(c.items) {
		return nil, nil
	}
	return c.items[index].key, c.items[index].value
}

func (c *modelCursor) Seek(key []byte) (k, v []byte) {
	index, _ := slices.BinarySearchFunc(c.items, key, func(it change, key []byte) int {
		return bytes.Compare(it.key, key)
	})
	return c.moveTo(index)
}

func (c *modelCursor) Next() (k, v []byte) { return c.moveTo(c.index + 1) }
func (c *modelCursor) Prev() (k, v []byte) { return c.moveTo(c.index - 1) }
func (c *modelCursor) Last() (k, v []byte) { return c.moveTo(len(c.items) - 1) }
