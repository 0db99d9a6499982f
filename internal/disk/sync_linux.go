package disk

import (
	"os"

	"golang.org/x/sys/unix"
)

// Sync omits the file's times, so overwriting allocated blocks does not wait for the file system's journal.
func (s systemFile) Sync() error {
	for {
		switch err := unix.Fdatasync(int(s.f.Fd())); err {
		case nil:
			return nil
		case unix.EINTR:
		default:
			return Classify(&os.PathError{Op: "sync", Path: s.f.Name(), Err: err})
		}
	}
}
