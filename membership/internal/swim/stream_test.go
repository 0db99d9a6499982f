package swim

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/transport/connlimit"
)

// Idle inbound streams are evicted and cannot block new ones.
func TestIdleInboundStreamsAreEvicted(t *testing.T) {
	evicted := 0
	s := connSet{onEvict: func(error) { evicted++ }}
	others := connlimit.NewUnauthenticated(4, nil)
	var near []net.Conn
	var tracked []net.Conn
	for range 6 {
		a, b := net.Pipe()
		st, err := s.add(b, others.Add(b))
		if err != nil {
			t.Fatal(err)
		}
		near, tracked = append(near, a), append(tracked, st)
	}
	dialled, far := net.Pipe()
	if _, err := s.add(dialled, nil); err != nil {
		t.Fatalf("a stream of our own: %v", err)
	}
	for i, nc := range near {
		_ = nc.SetReadDeadline(time.Now().Add(time.Millisecond))
		_, err := nc.Read(make([]byte, 1))
		if closed := err == io.EOF; closed != (i < len(near)-others.Len()) {
			t.Errorf("stream %d: %v", i, err)
		}
		_ = tracked[i].Close()
		_ = nc.Close()
	}
	if want := len(near) - 3; evicted != want || others.Len() != 0 {
		t.Errorf("%d evictions, want %d; %d are left", evicted, want, others.Len())
	}
	s.close()
	if _, err := far.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("a stream of our own after close: %v", err)
	}
	if _, err := s.add(dialled, nil); err != ErrStopped {
		t.Errorf("after close: %v", err)
	}
}

// pingStream returns the start of a stream by which memberlist pings, as far as this node reads it.
func pingStream(t testing.TB, cluster string, key []byte, kind byte, fields map[string]any) []byte {
	t.Helper()
	buf := bytes.NewBuffer([]byte{kind})
	if err := msgpack.NewEncoder(buf).Encode(fields); err != nil {
		t.Fatal(err)
	}
	return mustCodec(t, cluster, key).stream(buf.Bytes())
}

func TestPingSource(t *testing.T) {
	key, other := make([]byte, 32), bytes.Repeat([]byte{1}, 32)
	ping := map[string]any{"SeqNo": 1, "Node": "a", "SourceAddr": []byte{10, 0, 0, 2}, "SourcePort": 7101, "SourceNode": "b"}
	for name, tt := range map[string]struct {
		stream []byte
		key    []byte
		ok     bool
	}{
		"plain":                 {pingStream(t, "c", nil, pingMessage, ping), nil, true},
		"encrypted":             {pingStream(t, "c", key, pingMessage, ping), key, true},
		"with another key":      {pingStream(t, "c", other, pingMessage, ping), key, false},
		"plain, with a key":     {pingStream(t, "c", nil, pingMessage, ping), key, false},
		"encrypted, without":    {pingStream(t, "c", key, pingMessage, ping), nil, false},
		"of another cluster":    {pingStream(t, "d", nil, pingMessage, ping), nil, false},
		"of another kind":       {pingStream(t, "c", nil, pushPullMessage, ping), nil, false},
		"without an address":    {pingStream(t, "c", nil, pingMessage, map[string]any{"SeqNo": 1}), nil, false},
		"label alone":           {[]byte{labelByte, 1, 'c'}, nil, false},
		"nothing":               {nil, nil, false},
		"cut off in its fields": {pingStream(t, "c", nil, pingMessage, ping)[:20], nil, false},
	} {
		from, ok := mustCodec(t, "c", tt.key).pingSource(tt.stream)
		if ok != tt.ok || ok && from != netip.MustParseAddrPort("10.0.0.2:7101") {
			t.Errorf("%s: got %v, %v", name, from, ok)
		}
	}
}

func FuzzPingSource(f *testing.F) {
	key := make([]byte, 16)
	ping := map[string]any{"SourceAddr": []byte{10, 0, 0, 2}, "SourcePort": 7101}
	f.Add(pingStream(f, "c", nil, pingMessage, ping), false)
	f.Add(pingStream(f, "c", key, pingMessage, ping), true)
	f.Fuzz(func(t *testing.T, stream []byte, sealed bool) {
		var with []byte
		if sealed {
			with = key
		}
		if from, ok := mustCodec(t, "c", with).pingSource(stream); ok && !endpoint.ValidAddr(from) {
			t.Errorf("nobody is at %v", from)
		}
	})
}
