package server

import (
	"fmt"
	"net"
	"testing"
)

func TestSameHost(t *testing.T) {
	t.Parallel()
	for _, one := range []struct {
		near, far string
		want      bool
	}{
		{"127.0.0.1", "127.0.0.1", true},
		{"::1", "::1", true},
		{"10.0.0.5", "10.0.0.5", true},
		{"::ffff:10.0.0.5", "10.0.0.5", true},
		{"10.0.0.5", "10.0.0.6", false},
		{"10.0.0.5", "::1", true},
		{"10.0.0.5", "", false},
	} {
		if got := sameHost(&net.TCPAddr{IP: net.ParseIP(one.near)}, &net.TCPAddr{IP: net.ParseIP(one.far)}); got != one.want {
			t.Errorf("from %s to %s: %v", one.far, one.near, got)
		}
	}
}

// Remote callers cannot fill the log with names.
func TestUnservedMethodLogIsBounded(t *testing.T) {
	t.Parallel()
	var u unserved
	logged := 0
	for i := range 3 * maxUnserved {
		for range 2 {
			if u.shouldLog(fmt.Sprint("m", i)) {
				logged++
			}
		}
	}
	if logged != maxUnserved || len(u.logged) != maxUnserved {
		t.Errorf("%d lines, %d names, want %d", logged, len(u.logged), maxUnserved)
	}
}
