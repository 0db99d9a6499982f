// Package archive keeps backups in a directory or in S3: it names, encrypts, verifies, lists, prunes and opens them.
// Package backup defines their contents.
package archive

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/meshnode/meshnode/internal/disk"
)

// Folder is a directory, or a prefix in a bucket.
//
// Invariant: a file appears under its name completely or not at all.
type Folder interface {
	// Put stores all of r. If r fails, an existing file is unchanged. Without room, it fails with disk.ErrFull.
	Put(ctx context.Context, name string, r io.Reader) error
	// Get reads a file from an offset on. It fails with os.ErrNotExist if there is no such file.
	Get(ctx context.Context, name string, offset int64) (io.ReadCloser, error)
	// List reports the files, without those of subfolders. It stops at an error of yield.
	List(ctx context.Context, yield func(name string, size int64) error) error
	// Rename moves a file, and replaces any file at the destination.
	Rename(ctx context.Context, from, to string) error
	// Delete also succeeds if there is no such file.
	Delete(ctx context.Context, name string) error
	// Path returns the path or URL of a file, or of the folder if name is empty.
	Path(name string) string
}

func isURL(location string) bool { return strings.Contains(location, "://") }

// NewFolder returns the folder at a path or an s3:// URL, without accessing it.
func NewFolder(location string) (Folder, error) {
	if isURL(location) {
		return newBucket(location)
	}
	return directory(location), nil
}

// Split returns the folder and the name of a file. The name is empty if location is evidently a folder.
func Split(location string) (folder Folder, name string, err error) {
	if !isURL(location) {
		if info, err := os.Stat(location); err == nil && info.IsDir() {
			return directory(location), "", nil
		}
		return directory(filepath.Dir(location)), filepath.Base(location), nil
	}
	if hasKey := strings.Count(location, "/") > 2; hasKey {
		slash := strings.LastIndex(location, "/")
		name = location[slash+1:]
		location = location[:slash]
	}
	folder, err = newBucket(location)
	return folder, name, err
}

// directory is never created, because a missing one may be a volume that is not mounted.
type directory string

func (d directory) Path(name string) string { return filepath.Join(string(d), name) }

func (d directory) Put(ctx context.Context, name string, r io.Reader) error {
	f, err := os.CreateTemp(string(d), name+".*.partial") // with the mode 0600
	if err != nil {
		return disk.Classify(err)
	}
	defer os.Remove(f.Name())
	if _, err = io.Copy(f, r); err == nil {
		err = f.Sync()
	}
	if err := cmp.Or(err, f.Close()); err != nil {
		return disk.Classify(err)
	}
	return d.Rename(ctx, filepath.Base(f.Name()), name)
}

func (d directory) Rename(_ context.Context, from, to string) error {
	if err := os.Rename(d.Path(from), d.Path(to)); err != nil {
		return err
	}
	return disk.System().SyncDir(string(d))
}

func (d directory) Get(_ context.Context, name string, offset int64) (io.ReadCloser, error) {
	f, err := os.Open(d.Path(name))
	if err != nil {
		return nil, err
	}
	if _, err := f.Seek(offset, io.SeekStart); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (d directory) List(_ context.Context, yield func(string, int64) error) error {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		info, err := entry.Info()
		if err == nil && info.Mode().IsRegular() {
			err = yield(entry.Name(), info.Size())
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (d directory) Delete(_ context.Context, name string) error {
	if err := os.Remove(d.Path(name)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
