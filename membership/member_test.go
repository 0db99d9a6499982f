package membership

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestBootID(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	now := time.Date(2031, 5, 6, 7, 8, 9, 123_456_789, time.UTC)
	a, b, later := NewBootID(now, rnd), NewBootID(now, rnd), NewBootID(now.Add(time.Millisecond), rnd)
	if got := BootTime(a); !got.Equal(now.Truncate(time.Millisecond)) {
		t.Errorf("got %v, want %v", got, now)
	}
	if a == b || a >= later || b >= later {
		t.Errorf("order: %x %x %x", a, b, later)
	}
	if NewBootID(time.Unix(-1, 0), rnd) == 0 {
		t.Error("zero boot")
	}
}
