//go:build unix

package benchkit

import (
	"syscall"
	"time"
)

// CPUTime returns the CPU time that this process has used so far, in user and kernel mode. It
// returns false if the system does not provide it.
func CPUTime() (time.Duration, bool) {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0, false
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), true
}
