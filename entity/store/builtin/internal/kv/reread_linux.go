package kv

import (
	"io"

	"golang.org/x/sys/unix"
)

// reread is best effort. The verification that follows reports an unreadable page, unless that is unused.
func (f *boltFile) reread(offset, size int64) error {
	size = min(size, f.size()-offset)
	// The kernel keeps the pages that are mapped. Only a write can move the mapping.
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, f.db.Info().Data+uintptr(offset), uintptr(size), unix.MADV_DONTNEED)
	_ = unix.Fadvise(int(f.plain.Fd()), offset, size, unix.FADV_DONTNEED)
	_, _ = io.Copy(io.Discard, io.NewSectionReader(f.plain, offset, size))
	return nil
}
