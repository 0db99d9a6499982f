package socket

import "golang.org/x/sys/unix"

// peerClosed reports whether the peer has closed the connection, even if unread data remains.
func peerClosed(fd int) bool {
	state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
	n, err := unix.Poll(state, 0)
	return err == nil && n > 0 && state[0].Revents&(unix.POLLRDHUP|unix.POLLHUP|unix.POLLERR) != 0
}
