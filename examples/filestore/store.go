// Package filestore is an example entity.Store backed by a directory that all nodes share. It is
// sufficient for small clusters on one machine or one network file system.
package filestore

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/gofrs/flock"

	"github.com/meshnode/meshnode/entity"
)

// Dir is the path of the store's directory. Each entity has a subdirectory with one state file,
// which is named after its version.
type Dir string

func (d Dir) folder(kind, key string) string {
	sum := sha256.Sum256([]byte(kind + "/" + key)) // a key need not be a valid file name
	return filepath.Join(string(d), hex.EncodeToString(sum[:]))
}

// Load implements entity.Store.
func (d Dir) Load(_ context.Context, kind, key string) (state []byte, version uint64, err error) {
	folder := d.folder(kind, key)
	for range 100 {
		if version, err = latest(folder); err != nil || version == 0 {
			return nil, 0, err
		}
		state, err = os.ReadFile(filepath.Join(folder, strconv.FormatUint(version, 10)))
		if errors.Is(err, fs.ErrNotExist) {
			continue // a concurrent Save replaced it
		}
		if len(state) == 0 {
			return nil, version, err // removed
		}
		return state, version, err
	}
	return nil, 0, fmt.Errorf("filestore: %s changes all the time", folder)
}

// Save implements entity.Store. A file lock excludes writers in other processes.
func (d Dir) Save(_ context.Context, kind, key string, state []byte, version uint64) (next uint64, err error) {
	folder := d.folder(kind, key)
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return 0, err
	}
	lock := flock.New(filepath.Join(folder, "lock"))
	if err := lock.Lock(); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, lock.Unlock()) }()
	now, err := latest(folder)
	if err != nil {
		return 0, err
	}
	if now != version {
		return 0, entity.ErrConflict
	}
	path := func(version uint64) string { return filepath.Join(folder, strconv.FormatUint(version, 10)) }
	if err := write(path(version+1), state); err != nil {
		return 0, err
	}
	if version > 0 {
		_ = os.Remove(path(version)) // best effort: Load uses the highest version
	}
	return version + 1, nil
}

// write creates a file atomically: even after a power failure, it is either complete or absent.
func write(path string, b []byte) error {
	f, err := os.Create(path + ".new")
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// latest returns the highest version in a folder, or 0.
func latest(folder string) (uint64, error) {
	files, err := os.ReadDir(folder)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	last := uint64(0)
	for _, f := range files {
		if version, err := strconv.ParseUint(f.Name(), 10, 64); err == nil {
			last = max(last, version)
		}
	}
	return last, err
}
