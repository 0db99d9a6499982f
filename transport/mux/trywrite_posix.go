//go:build unix && !linux

package mux

import "syscall"

// writeBoth writes a, or b if a is empty, and returns the number of bytes written.
func writeBoth(fd int, a, b []byte) (int, error) {
	if len(a) == 0 {
		return syscall.Write(fd, b)
	}
	return syscall.Write(fd, a)
}
