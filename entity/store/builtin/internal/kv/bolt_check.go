//go:build !wasm

package kv

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/meshnode/meshnode/internal/disk"
)

// The parts of bbolt's file format that checkPages reads. Numbers are in the machine's byte order.
//
//	page:     u64 id, u16 flags, u16 count, u32 overflow pages, content
//	branch:   count times: u32, u32, u64 id of the child
//	freelist: count times u64 id; if count is longFreelist, a u64 count comes first
//	meta:     32 bytes, u64 id of the freelist
const (
	idSize = 8

	// These are the offsets of the fields of a page, and the size of its header.
	flagsOffset    = 8
	countOffset    = 10
	overflowOffset = 12
	pageHeader     = 16

	// These are the flags of a page.
	branchPage   = 0x01
	leafPage     = 0x02
	freelistPage = 0x10

	branchElementSize = 16
	childOffset       = 8

	longFreelist = 0xffff

	// The file starts with metaPages, which transactions write in turn.
	metaPages          = 2
	metaFreelistOffset = 32
	metaSize           = metaFreelistOffset + idSize
)

// checkPages verifies that no page of a bbolt file is referenced twice. With a cycle or an overlap,
// bbolt would overflow the stack or overwrite items. Tx.Check is unusable, because it runs on a
// goroutine where a memory fault kills the process. checkPages must run under Guard. To read a file, it is enough that
// there is no cycle.
func checkPages(path string, mode openMode) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() // only read
	info, err := f.Stat()
	if err != nil {
		return err
	}
	truncated := fmt.Errorf("%w: the file is truncated to %d bytes", disk.ErrCorrupt, info.Size())
	if info.Size() < metaPages*int64(os.Getpagesize()) {
		return truncated
	}
	db, err := openBolt(path, true) // reads only the two meta pages
	if err != nil {
		return err
	}
	defer db.Close() // only read
	return db.View(func(tx *bbolt.Tx) error {
		if info.Size() < tx.Size() && mode != readOnly {
			return truncated
		}
		c := newPageChecker(f, tx)
		if mode == readOnly {
			c.refuseCycle(uint64(tx.Bucket([]byte(bucket)).Root()), nil)
		} else {
			c.checkAll(tx, c.freelistOf(tx))
		}
		return nil
	})
}

func (f *boltFile) beginPageCheck() (finish func() error, _ error) {
	view, err := f.begin()
	if err != nil {
		return nil, err
	}
	tx := view.(boltView).bucket.Tx()
	c := newPageChecker(f.plain, tx)
	var freelist uint64
	err = Guard(func() error { // Later writes reuse the meta page.
		defer blameFile()
		freelist = c.freelistOf(tx)
		return nil
	})
	return func() error {
		defer view.close()
		defer blameFile()
		if err == nil {
			c.checkAll(tx, freelist)
		}
		return err
	}, nil
}

func newPageChecker(f *os.File, tx *bbolt.Tx) *pageChecker {
	size := uint64(tx.DB().Info().PageSize)
	return &pageChecker{file: f, size: size, used: make([]bool, uint64(tx.Size())/size)}
}

func (c *pageChecker) freelistOf(tx *bbolt.Tx) uint64 {
	return binary.NativeEndian.Uint64(c.read(uint64(tx.ID()%metaPages), metaSize)[metaFreelistOffset:])
}

func (c *pageChecker) checkAll(tx *bbolt.Tx, freelist uint64) {
	c.use(0, metaPages)
	c.walk(uint64(tx.Cursor().Bucket().Root()))
	if root := tx.Bucket([]byte(bucket)).Root(); root != 0 { // otherwise it is an inline bucket
		c.walk(uint64(root))
	}
	c.useFreelist(freelist)
}

// pageChecker marks the pages of a file. Its methods panic if they find damage.
type pageChecker struct {
	file *os.File
	size uint64 // of a page
	used []bool
}

func (c *pageChecker) use(first, n uint64) {
	for id := first; id-first < n; id++ {
		if id >= uint64(len(c.used)) || c.used[id] {
			panic(fmt.Sprintf("page %d does not exist, or is used twice", id))
		}
		c.used[id] = true
	}
}

// read returns the first n bytes after a page's header.
func (c *pageChecker) read(id, n uint64) []byte { return c.readAt(id*c.size+pageHeader, n) }

func (c *pageChecker) readAt(offset, n uint64) []byte {
	b := make([]byte, n)
	if _, err := c.file.ReadAt(b, int64(offset)); err != nil {
		panic(err)
	}
	return b
}

// page marks a page and its overflow pages, and returns its header.
func (c *pageChecker) page(id uint64) (flags uint16, count uint64) {
	header := c.readAt(id*c.size, pageHeader)
	overflowPages := uint64(binary.NativeEndian.Uint32(header[overflowOffset:]))
	c.use(id, 1+overflowPages)
	if binary.NativeEndian.Uint64(header) != id {
		panic(fmt.Sprintf("page %d has another id", id))
	}

	flags = binary.NativeEndian.Uint16(header[flagsOffset:])
	count = uint64(binary.NativeEndian.Uint16(header[countOffset:]))
	return flags, count
}

// walk marks the pages of a tree.
func (c *pageChecker) walk(id uint64) {
	flags, count := c.page(id)
	if flags == leafPage {
		return
	}
	if flags != branchPage || count == 0 {
		panic(fmt.Sprintf("page %d is not part of a tree", id))
	}
	for element := range slices.Chunk(c.read(id, branchElementSize*count), branchElementSize) {
		c.walk(binary.NativeEndian.Uint64(element[childOffset:]))
	}
}

// refuseCycle is walk for a tree that may have any other damage.
func (c *pageChecker) refuseCycle(id uint64, ancestors []uint64) {
	if slices.Contains(ancestors, id) {
		panic(fmt.Sprintf("page %d is its own ancestor", id))
	}
	var elements []byte
	_ = Guard(func() error { // A reader skips a page that fails here.
		if flags, count := c.page(id); flags == branchPage {
			elements = c.read(id, branchElementSize*count)
		}
		return nil
	})
	for element := range slices.Chunk(elements, branchElementSize) {
		c.refuseCycle(binary.NativeEndian.Uint64(element[childOffset:]), append(ancestors, id))
	}
}

// useFreelist marks the freelist, and the pages that it lists.
func (c *pageChecker) useFreelist(id uint64) {
	flags, count := c.page(id)
	var start uint64
	if count == longFreelist {
		const countSize = 8
		count = binary.NativeEndian.Uint64(c.read(id, countSize))
		start = countSize
	}
	if flags != freelistPage || count > uint64(len(c.used)) {
		panic("the freelist is invalid")
	}

	ids := c.read(id, start+idSize*count)[start:]
	for free := range slices.Chunk(ids, idSize) {
		c.use(binary.NativeEndian.Uint64(free), 1)
	}
}
