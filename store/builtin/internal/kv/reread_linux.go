package kv

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// reread is best effort. The verification that follows reports an unreadable page, unless that is unused.
func (f *boltFile) reread(offset, size int64) error {
	plain, err := os.Open(f.db.Path())
	if err != nil {
		return nil //nolint:nilerr // The replica writes a deleted file again.
	}
	defer plain.Close() // only read
	size = min(size, f.size()-offset)
	// The kernel keeps the pages that are mapped. Only a write can move the mapping.
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, f.db.Info().Data+uintptr(offset), uintptr(size), unix.MADV_DONTNEED)
	_ = unix.Fadvise(int(plain.Fd()), offset, size, unix.FADV_DONTNEED)
	_, _ = io.Copy(io.Discard, io.NewSectionReader(plain, offset, size))
	return nil
}
