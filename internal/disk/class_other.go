//go:build !windows

package disk

import (
	"errors"
	"syscall"
)

// isFull reports whether the disk is full. An exhausted quota counts as a full disk.
func isFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
