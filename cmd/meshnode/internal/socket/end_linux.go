package socket

import "golang.org/x/sys/unix"

// endsBehind reports whether the other side has closed a connection from which something can still
// be read.
func endsBehind(fd int) bool {
	state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
	n, err := unix.Poll(state, 0)
	return err == nil && n > 0 && state[0].Revents&(unix.POLLRDHUP|unix.POLLHUP|unix.POLLERR) != 0
}
