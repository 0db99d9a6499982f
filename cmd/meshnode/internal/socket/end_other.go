//go:build unix && !linux

package socket

// endsBehind returns false, as only Linux says so.
func endsBehind(int) bool { return false }
