package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"

	"github.com/gofrs/flock"
)

// Permissions of new files and directories. They are private because calls may contain private
// data.
const (
	fileMode = 0o600
	dirMode  = 0o700
)

func System() FS { return system{} }

type system struct{}

func (system) Open(name string, flag int) (File, error) {
	f, err := os.OpenFile(name, flag, fileMode)
	if err != nil {
		return nil, Classify(err)
	}
	return systemFile{f}, nil
}

func (system) Rename(from, to string) error { return Classify(os.Rename(from, to)) }
func (system) Remove(name string) error     { return Classify(os.Remove(name)) }
func (system) MkdirAll(dir string) error    { return Classify(os.MkdirAll(dir, dirMode)) }

func (system) Exists(name string) bool {
	_, err := os.Stat(name)
	return !errors.Is(err, os.ErrNotExist)
}

func (s system) ID(name string) (uint64, error) {
	f, err := s.Open(name, os.O_RDONLY)
	if err != nil {
		return 0, err
	}
	defer f.Close() // only read
	return f.ID()
}

func (system) Reserve(name string, size int64) error {
	if size == 0 {
		return os.Remove(name)
	}
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, fileMode)
	if err != nil {
		return Classify(err)
	}
	return Classify(cmp.Or(f.Truncate(size), allocate(f, size), f.Close()))
}

func (system) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir) // sorted
	if err != nil {
		return nil, Classify(err)
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, nil
}

func (system) SyncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil // see the package comment
	}
	f, err := os.Open(dir)
	if err != nil {
		return Classify(err)
	}
	return Classify(cmp.Or(f.Sync(), f.Close()))
}

// systemFile is a file of the operating system whose errors are classified.
type systemFile struct{ f *os.File }

// ReadAt returns io.EOF unchanged.
func (s systemFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := s.f.ReadAt(p, off)
	return n, Classify(err)
}

func (s systemFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := s.f.WriteAt(p, off)
	return n, Classify(err)
}

func (s systemFile) Truncate(size int64) error { return Classify(s.f.Truncate(size)) }
func (s systemFile) Close() error              { return Classify(s.f.Close()) }

func (s systemFile) Size() (int64, error) {
	info, err := s.f.Stat()
	if err != nil {
		return 0, Classify(err)
	}
	return info.Size(), nil
}

// The process ID starts after the first byte, because Windows lets no other process read that byte
// while it is locked. It has a fixed width, so the file never needs truncating.
const (
	pidOffset = 1
	pidWidth  = 20
)

// Lock takes an operating system file lock, which is released even if the process crashes.
func (system) Lock(name string) (io.Closer, error) {
	l := flock.New(name, flock.SetFlag(os.O_CREATE|os.O_RDWR), flock.SetPermissions(fileMode))
	got, err := l.TryLock()
	if err != nil {
		return nil, errors.Join(Classify(err), l.Close())
	}
	if !got {
		return nil, errors.Join(&InUseError{Name: name, PID: readPID(name)}, l.Close())
	}
	if err := writePID(name); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// writePID writes the process ID into the lock file. It is only informational, so it is not synced.
func writePID(name string) error {
	f, err := os.OpenFile(name, os.O_RDWR, fileMode)
	if err != nil {
		return Classify(err)
	}
	_, err = f.WriteAt(fmt.Appendf(nil, "%-*d\n", pidWidth-1, os.Getpid()), pidOffset)
	return Classify(errors.Join(err, f.Close()))
}

// readPID returns the process ID in the lock file, or 0 if there is none.
func readPID(name string) int {
	f, err := os.Open(name)
	if err != nil {
		return 0
	}
	defer f.Close() // only read
	text := make([]byte, pidWidth)
	n, _ := f.ReadAt(text, pidOffset)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text[:n])))
	if err != nil || pid < 0 {
		return 0
	}
	return pid
}
