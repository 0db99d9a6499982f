package kv

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/storage/disk"
	"github.com/meshnode/meshnode/store/builtin/internal/redo"
)

// modelFile stands in for bbolt on a simulated disk, which cannot be mapped into memory. It keeps
// all items in a sorted slice, and each write replaces the whole file.
type modelFile struct {
	fsys  disk.FS
	path  string
	items atomic.Pointer[modelView]
	bytes atomic.Int64
}

func openModel(fsys disk.FS, path string) (file, error) {
	contents, err := redo.Read(fsys, path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var items modelView
	for pair := range slices.Chunk(contents.Records, 2) {
		items = append(items, change{pair[0], pair[1]})
	}
	f := &modelFile{fsys: fsys, path: path}
	f.items.Store(&items)
	return f, nil
}

func (f *modelFile) write(changes []change) error {
	items := slices.Concat(changes, *f.items.Load())
	slices.SortStableFunc(items, func(a, b change) int { return bytes.Compare(a.key, b.key) })
	items = slices.CompactFunc(items, func(a, b change) bool { return bytes.Equal(a.key, b.key) })
	items = slices.DeleteFunc(items, func(c change) bool { return c.value == nil })
	var records [][]byte
	for _, it := range items {
		records = append(records, it.key, it.value)
	}
	log, err := redo.Create(f.fsys, f.path, records...)
	if err != nil {
		return err
	}
	f.items.Store((*modelView)(&items))
	f.bytes.Store(log.Size())
	return log.Close()
}

func (f *modelFile) begin() (fileView, error) { return *f.items.Load(), nil }
func (f *modelFile) size() int64              { return f.bytes.Load() }
func (f *modelFile) reusable() int64          { return 0 }
func (f *modelFile) close() error             { return nil }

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
