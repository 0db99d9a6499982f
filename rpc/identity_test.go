package rpc

import (
	"context"
	"testing"
)

// The text of an identity says what is known and what is only claimed.
func TestIdentityString(t *testing.T) {
	t.Parallel()
	for want, id := range map[string]Identity{
		"a client without a name":      {},
		"client admin":                 {Name: "admin", Verified: true},
		"client admin (not verified)":  {Name: "admin"},
		"member node-1":                {Name: "node-1", Member: true, Verified: true},
		"member node-1 (not verified)": {Name: "node-1", Member: true},
	} {
		if got := id.String(); got != want {
			t.Errorf("%+v is %q, want %q", id, got, want)
		}
	}
}

// replies is a Caller that answers each call with these bytes, in memory of its own.
type replies string

func (r replies) Invoke(_ context.Context, call *Call) error {
	b := []byte(r)
	call.Reply = &b
	return nil
}

func (replies) Targets(context.Context, Dest) ([]string, error) { return nil, nil }

// The reply of a call with Into is in the caller's buffer, whichever node answered.
func TestInto(t *testing.T) {
	t.Parallel()
	echo := NewMethod[[]byte, []byte]("test.Echo")
	memory := append(make([]byte, 0, 16), "something longer"...)
	room := &memory[:1][0]
	reply, err := echo.Call(t.Context(), replies("short"), nil, Into(&memory))
	if err != nil || reply != &memory || string(memory) != "short" || &memory[0] != room {
		t.Errorf("%q, %v", memory, err)
	}
	length := NewMethod[[]byte, int]("test.Length")
	if _, err := length.Call(t.Context(), replies("x"), nil); CodeOf(err) != Internal {
		t.Errorf("bytes where a number belongs: %v", err)
	}
}
