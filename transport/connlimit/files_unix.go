//go:build unix

package connlimit

import (
	"math"
	"syscall"
)

// MaxFiles returns the process's limit on open files.
func MaxFiles() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}
