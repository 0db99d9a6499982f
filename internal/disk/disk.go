package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

var (
	// ErrFull means that no space is left on the disk or within the quota.
	ErrFull = errors.New("disk is full")
	// ErrCorrupt means that a file does not hold what was written to it. Its readers report it.
	ErrCorrupt = errors.New("corrupt")
)

// InUseError names the process that holds a lock.
type InUseError struct {
	Name string // name of the file
	PID  int    // the process that holds the lock, 0 if unknown
}

func (e *InUseError) Error() string {
	if e.PID == 0 {
		return fmt.Sprintf("%s: in use by another process", e.Name)
	}
	return fmt.Sprintf("%s: in use by process %d", e.Name, e.PID)
}

// File is an open file. Reads and writes take an offset in bytes. Writing beyond the end extends
// the file and fills the gap with zeros.
type File interface {
	io.ReaderAt
	io.WriterAt
	// Sync returns once all written data and the size are on the disk.
	Sync() error
	// Truncate sets the length of the file in bytes.
	Truncate(size int64) error
	Close() error
	// Size returns the current length in bytes, including data that is not synced.
	Size() (int64, error)
	// ID returns a number that survives renames and restarts, and differs for a copy of the file. A
	// copy of the whole block device keeps it.
	ID() (uint64, error)
}

// FS is a file system. Names are paths in the system's notation.
type FS interface {
	// Open opens a file. flag is os.O_RDONLY or os.O_RDWR, combined with os.O_CREATE and os.O_EXCL
	// as needed. Only the owner can read new files.
	Open(name string, flag int) (File, error)
	// Rename renames a file within its directory and replaces any file with the new name. The file
	// should be closed.
	Rename(from, to string) error
	// Remove removes a file, which should be closed.
	Remove(name string) error
	// List returns the base names in a directory, sorted.
	List(dir string) ([]string, error)
	// MkdirAll creates a directory and its parents unless they exist.
	MkdirAll(dir string) error
	// SyncDir returns once the names in a directory are on the disk.
	SyncDir(dir string) error
	// Exists reports false if there is certainly no file with that name.
	Exists(name string) bool
	// ID returns File.ID of the file with that name.
	ID(name string) (uint64, error)
	// Space returns the free and the total bytes of the volume that holds a directory.
	Space(dir string) (free, total int64, err error)
	// Reserve makes a file occupy size bytes of its volume, where the system can do so without writing
	// them. A size of 0 removes the file.
	Reserve(name string, size int64) error
	// Lock locks a file, and creates it if necessary. The lock excludes other processes and also
	// further calls in this one. It lasts until the Closer is closed or the process exits. Lock
	// does not wait: if the file is already locked, it returns an *InUseError. Unlocking does not
	// remove the file.
	Lock(name string) (io.Closer, error)
}

// WriteFile atomically and durably replaces a small file.
func WriteFile(fsys FS, name string, data []byte) error {
	temp := name + ".tmp"
	f, err := fsys.Open(temp, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	if err = cmp.Or(err, f.Truncate(int64(len(data))), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := fsys.Rename(temp, name); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// ReadFile returns up to the first 4 MiB of a file.
func ReadFile(fsys FS, name string) ([]byte, error) { return ReadUpTo(fsys, name, 4<<20) }

// ReadUpTo returns up to the first limit bytes of a file.
func ReadUpTo(fsys FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.Open(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close() // only read
	return io.ReadAll(io.NewSectionReader(f, 0, limit))
}

// fullError adds ErrFull to an error and keeps its text.
type fullError struct{ error }

func (e fullError) Unwrap() []error { return []error{e.error, ErrFull} }

// Classify wraps err so that errors.Is matches ErrFull if it is of that kind. It returns other
// errors, and nil, unchanged. The text stays the same.
func Classify(err error) error {
	if isFull(err) && !errors.Is(err, ErrFull) {
		return fullError{err}
	}
	return err
}
