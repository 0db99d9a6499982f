//go:build unix && !linux

package socket

// peerClosed returns false: only Linux can detect a close behind unread data.
func peerClosed(int) bool { return false }
