//go:build !wasm

package kv

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/meshnode/meshnode/internal/disk"
)

const bucket = "state"

// boltFile is a file in the operating system's file system.
type boltFile struct {
	db    *bbolt.DB
	plain *os.File // the same file, even after it was deleted
	bytes atomic.Int64

	mu     sync.Mutex
	wedged bool // begin has panicked, so bbolt's locks are held for ever
}

// openFile opens or creates a file.
func openFile(fsys disk.FS, path string, mode openMode) (file, error) {
	defer blameFile()
	if fsys != disk.System() {
		return openModel(fsys, path)
	}
	_, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && mode != readOnly:
		err = disk.Classify(createBolt(path))
	case err == nil && mode != trusted:
		err = checkPages(path, mode)
	}
	if err != nil {
		return nil, err
	}
	db, err := openBolt(path, mode == readOnly)
	if err != nil {
		return nil, err
	}
	f := &boltFile{db: db}
	if f.plain, err = os.Open(path); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	if view, err := f.begin(); err == nil { // sets the size
		view.close()
	}
	return f, nil
}

// createBolt creates an empty database atomically, so that a crash does not leave a damaged one.
func createBolt(path string) error {
	temp := path + ".tmp"
	_ = os.Remove(temp) // it normally does not exist
	db, err := openBolt(temp, false)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucket([]byte(bucket))
		return err
	})
	if err = errors.Join(err, db.Close()); err != nil {
		return err
	}
	if err := os.Rename(temp, path); err != nil {
		return err
	}
	return disk.System().SyncDir(filepath.Dir(path))
}

func openBolt(path string, readOnly bool) (*bbolt.DB, error) {
	options := &bbolt.Options{ReadOnly: readOnly, Timeout: time.Second, FreelistType: bbolt.FreelistMapType}
	// Growing the mapping waits for all snapshots, and stalls all reads meanwhile. Windows would
	// grow the file to the size of the mapping.
	if runtime.GOOS != "windows" {
		options.InitialMmapSize = min(64<<30, math.MaxInt/8)
	}
	db, err := bbolt.Open(path, 0o600, options)
	if _, system := errors.AsType[syscall.Errno](err); system || errors.Is(err, bolterrors.ErrTimeout) {
		return nil, disk.Classify(err)
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", disk.ErrCorrupt, err)
	}
	db.AllocSize = 1 << 20
	return db, nil
}

func (f *boltFile) begin() (fileView, error) {
	defer blameFile()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wedged {
		return nil, disk.ErrCorrupt
	}
	f.wedged = true // stays set if the following panics
	var view boltView
	tx, err := f.db.Begin(false)
	if err == nil {
		f.bytes.Store(tx.Size())
		view.bucket = tx.Bucket([]byte(bucket))
		if view.bucket == nil {
			panic("the bucket is missing")
		}
	}
	f.wedged = false
	return view, err
}

func (f *boltFile) write(changes []change) error {
	defer blameFile()
	return disk.Classify(f.db.Update(func(tx *bbolt.Tx) (err error) {
		b := tx.Bucket([]byte(bucket))
		b.FillPercent = 0.8  // results and snapshots arrive in key order
		cursor := b.Cursor() // Bucket.Delete would allocate one for each key
		for _, c := range changes {
			if c.value != nil {
				err = b.Put(c.key, c.value)
			} else if k, _ := cursor.Seek(c.key); bytes.Equal(k, c.key) {
				err = cursor.Delete()
			}
			if err != nil {
				return err
			}
		}
		return nil
	}))
}

func (f *boltFile) size() int64 { return f.bytes.Load() }

func (f *boltFile) reusable() int64 { return int64(f.db.Stats().FreeAlloc) }

func (f *boltFile) close() error {
	if f.wedged { // no begin runs concurrently
		return disk.ErrCorrupt // it stays open, because closing would wait for ever
	}
	defer f.plain.Close() // only read
	return f.db.Close()
}

type boltView struct{ bucket *bbolt.Bucket }

func (v boltView) cursor() cursor { return boltCursor{v.bucket.Cursor()} }
func (v boltView) close()         { _ = v.bucket.Tx().Rollback() } // fails only if it is closed

// boltCursor blames the file for its panics.
type boltCursor struct{ c *bbolt.Cursor }

func (b boltCursor) Seek(key []byte) (k, v []byte) {
	defer blameFile()
	return b.c.Seek(key)
}

func (b boltCursor) Next() (k, v []byte) {
	defer blameFile()
	return b.c.Next()
}

func (b boltCursor) Prev() (k, v []byte) {
	defer blameFile()
	return b.c.Prev()
}

func (b boltCursor) Last() (k, v []byte) {
	defer blameFile()
	return b.c.Last()
}
