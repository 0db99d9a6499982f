//go:build unix && !linux

package mesh

import "syscall"

// writeBoth writes a, or b if a is empty. It returns how many bytes fd has taken.
func writeBoth(fd int, a, b []byte) (int, error) {
	if len(a) == 0 {
		return syscall.Write(fd, b)
	}
	return syscall.Write(fd, a)
}
