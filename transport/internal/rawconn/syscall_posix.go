//go:build unix && !linux

package rawconn

import "syscall"

// writeBoth writes only a, because package syscall has no writev here.
func writeBoth(_ *Guard, fd uintptr, a, _ []byte) (int, error) { return syscall.Write(int(fd), a) }
