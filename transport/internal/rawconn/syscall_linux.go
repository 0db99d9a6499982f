package rawconn

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxRawWrite bounds a raw write, in bytes. The garbage collector waits for a raw call, and a write runs the network stack.
const maxRawWrite = 16 << 10

// writeBoth writes a, which is not empty, and then b in one system call. It returns the number of bytes written.
func writeBoth(guard *Guard, fd uintptr, a, b []byte) (int, error) {
	if len(b) == 0 {
		if len(a) <= maxRawWrite && guard.allowsRaw() {
			return rawTransfer(unix.SYS_SENDTO, fd, a)
		}
		return syscall.Write(int(fd), a)
	}
	parts := [2]syscall.Iovec{{Base: &a[0]}, {Base: &b[0]}}
	parts[0].SetLen(len(a))
	parts[1].SetLen(len(b))
	n, _, errno := syscall.Syscall(syscall.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&parts[0])), 2)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// rawTransfer makes the system call recvfrom or sendto without telling the runtime. b is not empty. Unlike read and write,
// these can be told not to block, even after other code has made the socket block, as File.Fd does.
func rawTransfer(trap, fd uintptr, b []byte) (int, error) {
	n, _, errno := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), syscall.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
