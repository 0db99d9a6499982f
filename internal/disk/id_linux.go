package disk

import "golang.org/x/sys/unix"

// ID combines the inode number with the time of its creation, because inode numbers are reused.
func (s systemFile) ID() (uint64, error) {
	fd := int(s.f.Fd())
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return 0, err
	}
	var ext unix.Statx_t
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &ext) != nil || ext.Mask&unix.STATX_BTIME == 0 {
		return stat.Ino, nil // the system does not record the time
	}
	return stat.Ino<<32 ^ uint64(ext.Btime.Sec*1e9+int64(ext.Btime.Nsec)), nil
}
