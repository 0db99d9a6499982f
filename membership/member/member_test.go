package member

import (
	"errors"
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

func TestParseState(t *testing.T) {
	for s := StateServing; s <= StateCordoned+1; s++ {
		if got, ok := ParseState(s.String()); ok != (s <= StateCordoned) || ok && got != s {
			t.Errorf("%v: got %v, %v", s, got, ok)
		}
	}
}

func TestCheckNamesAndZone(t *testing.T) {
	if err := errors.Join(CheckNames("a", "prod"), CheckZone(""), CheckZone("eu 1")); err != nil {
		t.Error(err)
	}
	for i, err := range []error{CheckNames("a/b", "prod"), CheckNames("a", ""), CheckZone("a\nb")} {
		if !errors.Is(err, ErrConfig) {
			t.Errorf("case %d: got %v", i, err)
		}
	}
}

func TestKeyID(t *testing.T) {
	// This value is part of the protocol: HMAC-SHA256 of the text under the key.
	if id := KeyID([]byte("0123456789abcdef")); id != 0xe7c27b63af009b69 {
		t.Errorf("got %#x", id)
	}
	if KeyID(nil) != 0 || KeyID([]byte("0123456789abcdef")) == KeyID([]byte("0123456789abcdeg")) {
		t.Error("ids do not tell keys apart")
	}
}

func TestHealthText(t *testing.T) {
	if got := HealthLeft.String() + " " + Health(9).String(); got != "left health(9)" {
		t.Error(got)
	}
}
