package swim

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/membership/member"
)

// stateBytes returns a push/pull message as memberlist would write it.
func stateBytes(t testing.TB, announced int, nodes ...map[string]any) []byte {
	var buf bytes.Buffer
	enc := msgpack.NewEncoder(&buf)
	enc.UseCompactInts(true)
	if err := enc.Encode(map[string]any{"Nodes": announced, "UserStateLen": 0, "Join": false}); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		if err := enc.Encode(n); err != nil {
			t.Fatal(err)
		}
	}
	return buf.Bytes()
}

func oneState() map[string]any {
	return map[string]any{
		"Name": "a", "Addr": []byte{127, 0, 0, 1}, "Port": 7101, "Meta": []byte("m"),
		"Incarnation": 3, "State": 1, "Vsn": []byte{1, 5, 2, 1, 1, 1},
	}
}

func TestDecodeStates(t *testing.T) {
	got, err := decodeStates(bufio.NewReader(bytes.NewReader(stateBytes(t, 1, oneState()))))
	if err != nil || len(got) != 1 {
		t.Fatalf("got %v, %v", got, err)
	}
	s := got[0]
	if s.Name != "a" || s.Addr != netip.MustParseAddrPort("127.0.0.1:7101") || string(s.Meta) != "m" ||
		s.Incarnation != 3 || s.Health != member.HealthSuspect || !s.Live() {
		t.Errorf("got %+v", s)
	}
	edit := func(key string, value any) []byte {
		n := oneState()
		n[key] = value
		return stateBytes(t, 1, n)
	}
	for name, in := range map[string][]byte{
		"empty":         nil,
		"no map":        {0x90},
		"missing node":  stateBytes(t, 2, oneState()),
		"many nodes":    stateBytes(t, maxStates+1),
		"negative":      stateBytes(t, -1),
		"long name":     edit("Name", strings.Repeat("n", maxStateField+1)),
		"unknown state": edit("State", 4),
		"large port":    edit("Port", 1<<16),
		"nested":        edit("New", []any{[]any{}}),
		"deep":          append(stateBytes(t, 1), append([]byte{0x81, 0xa1, 'x'}, bytes.Repeat([]byte{0x91}, 1<<20)...)...),
		"ext":           {0xc9, 0xff, 0xff, 0xff, 0xff, 1},
	} {
		if states, err := decodeStates(bufio.NewReader(bytes.NewReader(in))); !errors.Is(err, errBadState) {
			t.Errorf("%s: got %v, %v", name, states, err)
		}
	}
	for name, in := range map[string][]byte{
		"unknown scalars": edit("New", 1.5), "unknown text": edit("New", "x"), "no metadata": edit("Meta", nil),
		"IPv6": edit("Addr", net.ParseIP("::1").To16()), "no address": edit("Addr", nil),
	} {
		if _, err := decodeStates(bufio.NewReader(bytes.NewReader(in))); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzDecodeStates(f *testing.F) {
	f.Add(stateBytes(f, 1, oneState()))
	f.Add(stateBytes(f, 1000))
	f.Fuzz(func(t *testing.T, b []byte) {
		states, err := decodeStates(bufio.NewReader(bytes.NewReader(b)))
		if err != nil && !errors.Is(err, errBadState) {
			t.Fatalf("unnamed error %v", err)
		}
		if len(states) > len(b) {
			t.Fatalf("%d states from %d bytes", len(states), len(b))
		}
	})
}

func TestReadStateCancel(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	defer far.Close()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		_, err := codec{label: "c"}.readState(ctx, near)
		done <- err
	}()
	if _, err := io.ReadFull(far, make([]byte, 3)); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestReadStateRejectsMalformedReplies(t *testing.T) {
	for _, answer := range []string{"", "\x0c", "\x0d\x81\xa5Error\xa1x", "\x06", "\x0a\xff\xff\xff\xff"} {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			_ = far.SetDeadline(time.Now().Add(5 * time.Second))
			_, _ = far.Read(make([]byte, 1024))
			_, _ = far.Write([]byte(answer))
		}()
		if states, err := (codec{label: "c"}).readState(t.Context(), near); err == nil {
			t.Errorf("answer %q: got %v", answer, states)
		}
		_ = near.Close()
	}
}

func BenchmarkDecodeStates(b *testing.B) {
	var nodes []map[string]any
	for range 1000 {
		nodes = append(nodes, oneState())
	}
	in := stateBytes(b, len(nodes), nodes...)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := decodeStates(bufio.NewReader(bytes.NewReader(in))); err != nil {
			b.Fatal(err)
		}
	}
}
