package disk

import (
	"errors"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/gofrs/flock"
)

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
	pid := strconv.Itoa(os.Getpid())
	text := pid + strings.Repeat(" ", pidWidth-1-len(pid)) + "\n"
	_, err = f.WriteAt([]byte(text), pidOffset)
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
