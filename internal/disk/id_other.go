//go:build !linux && !windows

package disk

import "syscall"

// ID returns the inode number, which APFS does not reuse.
func (s systemFile) ID() (uint64, error) {
	info, err := s.f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Sys().(*syscall.Stat_t).Ino, nil
}
