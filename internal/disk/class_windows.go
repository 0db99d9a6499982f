package disk

import (
	"errors"
	"syscall"
)

// Error numbers that package syscall does not name.
const (
	errorHandleDiskFull = syscall.Errno(39)
	errorDiskFull       = syscall.Errno(112)
	errorDiskQuota      = syscall.Errno(1295)
)

// isFull reports whether the disk is full. An exhausted quota counts as a full disk.
func isFull(err error) bool {
	return errors.Is(err, errorDiskFull) || errors.Is(err, errorHandleDiskFull) || errors.Is(err, errorDiskQuota) ||
		errors.Is(err, syscall.ENOSPC)
}
