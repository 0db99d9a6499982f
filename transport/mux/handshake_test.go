package mux

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// handshakes are pairs of processes, and the error that both sides must return. nil means that they
// can talk.
var handshakes = []struct {
	name           string
	server, client Config
	want           string // the name that the client expects at the address
	err            error
}{
	{"members", Config{Name: "b", Cluster: "c"}, Config{Name: "a", Cluster: "c"}, "b", nil},
	{"members with a key", Config{Name: "b", Cluster: "c", KeyIDs: withKeys(7)}, Config{Name: "a", Cluster: "c", KeyIDs: withKeys(7)}, "b", nil},
	{"members during a key rotation", Config{Name: "b", Cluster: "c", KeyIDs: withKeys(7, 8)}, Config{Name: "a", Cluster: "c", KeyIDs: withKeys(8, 7)}, "b", nil},
	{"client", Config{Name: "b", Cluster: "c", KeyIDs: withKeys(7)}, Config{}, "", nil},
	{"client of the cluster", Config{Name: "b", Cluster: "c"}, Config{Cluster: "c"}, "b", nil},
	{"client that serves", Config{}, Config{Name: "a", Cluster: "c"}, "", nil},
	{"another cluster", Config{Name: "b", Cluster: "c"}, Config{Name: "a", Cluster: "d"}, "b", connerr.ErrCluster},
	{"client of another cluster", Config{Name: "b", Cluster: "c"}, Config{Cluster: "d"}, "", connerr.ErrCluster},
	{"another key", Config{Name: "b", KeyIDs: withKeys(7)}, Config{Name: "a", KeyIDs: withKeys(8)}, "b", connerr.ErrGossipKey},
	{"no key", Config{Name: "b", KeyIDs: withKeys(7)}, Config{Name: "a"}, "b", connerr.ErrGossipKey},
	{"key where none is", Config{Name: "b"}, Config{Name: "a", KeyIDs: withKeys(8)}, "b", connerr.ErrGossipKey},
	{"another name", Config{Name: "b"}, Config{Name: "a"}, "x", connerr.ErrWrongPeer},
	{"name of another case", Config{Name: "b"}, Config{Name: "a"}, "B", connerr.ErrWrongPeer},
	{"name where none is", Config{}, Config{Name: "a"}, "b", connerr.ErrWrongPeer},
	{"cluster before key", Config{Name: "b", Cluster: "c", KeyIDs: withKeys(1)}, Config{Name: "a", Cluster: "d", KeyIDs: withKeys(2)}, "x", connerr.ErrCluster},
}

// TestHandshake checks that both sides of a refused handshake return the same error.
func TestHandshake(t *testing.T) {
	for _, c := range handshakes {
		t.Run(c.name, func(t *testing.T) {
			server, client := newEndpoint(t, c.server), newEndpoint(t, c.client)
			near, far := memnet.Pair(1000)
			served := make(chan error, 1)
			go func() {
				conn, err := server.accept(far)
				if err == nil {
					server.add(conn)
				}
				served <- err
			}()
			conn, err := client.clientHandshake(near, c.want)
			if err != nil {
				_ = near.Close()
			}
			back := receive(t, "end of the handshake", served)
			if c.err == nil {
				if err != nil || back != nil {
					t.Fatalf("client: %v, server: %v", err, back)
				}
				client.add(conn)
				return
			}
			is(t, "client", err, c.err, false)
			is(t, "server", back, c.err, false)
			for _, other := range reasons() {
				if other != c.err && (errors.Is(err, other) || errors.Is(back, other)) {
					t.Errorf("either side also says: %v", other)
				}
			}
		})
	}
}

func newEndpoint(t *testing.T, cfg Config) *Endpoint {
	t.Helper()
	ep, err := NewEndpoint(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ep.Close)
	return ep
}

// TestRejectedHandshakeIsReported checks that a refusal is counted and logged at the server, and
// returned by name to the dialler.
func TestRejectedHandshakeIsReported(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		var log bytes.Buffer
		h := l.host(Config{Name: "b", Cluster: "one", Logger: zerolog.New(&log)})
		client := l.endpoint(Config{Name: "a", Cluster: "two"})
		_, err := client.Dial(context.Background(), h.addr, "b")
		is(l, "dial", err, connerr.ErrCluster, false)
		if !strings.Contains(err.Error(), h.addr) || !strings.Contains(err.Error(), `"two"`) {
			l.Errorf("the error doesn't say where, or who is in which cluster: %v", err)
		}
		counts(l, client, dialsFailed, 1)
		counts(l, h.Endpoint, connsAccepted, 1)
		counts(l, h.Endpoint, connsRefused, 1)
		h.Close() // completes the log
		if !strings.Contains(log.String(), connerr.ErrCluster.Error()) {
			l.Errorf("the log does not say why: %s", &log)
		}
		same(l, "connections", h.Conns()+client.Conns(), 0)
	})
}

// TestInvalidHello checks how a host refuses unauthenticated peers that send something other than a
// hello.
func TestInvalidHello(t *testing.T) {
	hello := func(h wire.Hello) string { return wire.Preface + string(helloFrame(nil, &h)) }
	valid := hello(wire.Hello{Version: wire.Version})
	for _, c := range []struct {
		name, bytes string
		want        error
	}{
		{"another preface", "mess" + valid[4:], connerr.ErrProtocol},
		{"hello of another version", hello(wire.Hello{Version: wire.Version + 1}), connerr.ErrVersion},
		{"version 0", hello(wire.Hello{}), connerr.ErrVersion},
		{"declared 4 KiB and a byte", wire.Preface + "\x00\x00\x10\x01", connerr.ErrFrameTooLarge},
		{"declared 4 GiB", wire.Preface + "\xff\xff\xff\xff", connerr.ErrFrameTooLarge},
		{"declared 2 GiB", wire.Preface + "\x80\x00\x00\x00", connerr.ErrFrameTooLarge},
		{"empty frame", wire.Preface + "\x00\x00\x00\x00", connerr.ErrProtocol},
		{"a call", wire.Preface + string(frame(func(b []byte) []byte { return appendRequest(b, wire.KindCall, 1, "m", nil) })), connerr.ErrProtocol},
		{"bad name", hello(wire.Hello{Version: wire.Version, Name: "a b"}), connerr.ErrProtocol},
		{"garbage", wire.Preface + "\x00\x00\x00\x05garba", connerr.ErrProtocol},
		{"lying map", wire.Preface + "\x00\x00\x00\x08\x93\x0b\x01\xdf\xff\xff\xff\xff", connerr.ErrProtocol},
		{"a goaway", wire.Preface + string(frame(goAway(0, 4, "my key"))), connerr.ErrGossipKey},
		{"silence after the preface", wire.Preface, connerr.ErrHandshakeTimeout},
		{"silence in the preface", "me", connerr.ErrHandshakeTimeout},
		{"silence in the length", wire.Preface + "\x00\x00", connerr.ErrHandshakeTimeout},
		{"silence in the hello", valid[:len(valid)-1], connerr.ErrHandshakeTimeout},
	} {
		t.Run(c.name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) {
				l := &harness{t, memnet.New(1000)}
				cfg := Config{Name: "b"}
				if c.want == connerr.ErrHandshakeTimeout {
					cfg.HandshakeTimeout = 20 * time.Millisecond
				}
				h := l.host(cfg)
				r := l.raw(h)
				r.write([]byte(c.bytes))
				is(t, "refusal", r.refusal(), c.want, false)
				counts(t, h.Endpoint, connsRefused, 1)
				same(t, "connections", h.Conns()+h.pendingHandshakes(), 0)
				l.rawClient(h) // others still get in
			})
		})
	}
}

// TestDisconnectDuringHandshake checks that an unauthenticated peer that leaves during its
// handshake leaves nothing behind.
func TestDisconnectDuringHandshake(t *testing.T) {
	overAllParallel(t, func(l *harness) {
		h := l.host(Config{Name: "b", Limits: Limits{HandshakeTimeout: time.Hour}})
		bytes := helloFrame([]byte(wire.Preface), &wire.Hello{Version: wire.Version})
		for n := 1; n < len(bytes); n += 7 {
			r := l.raw(h)
			r.write(bytes[:n])
			_ = r.nc.Close()
			counts(l, h.Endpoint, connsRefused, uint64(1+n/7))
		}
		same(l, "connections", h.Conns()+h.pendingHandshakes(), 0)
	})
}

// TestClientValidatesHello checks that the dialler itself refuses a server that should have refused
// it.
func TestClientValidatesHello(t *testing.T) {
	for _, c := range []struct {
		hello wire.Hello
		want  error
	}{
		{wire.Hello{Version: 2, Name: "raw", Cluster: "test"}, connerr.ErrVersion},
		{wire.Hello{Version: 1, Name: "raw", Cluster: "other"}, connerr.ErrCluster},
		{wire.Hello{Version: 1, Name: "raw", Cluster: "test", KeyID: 9}, connerr.ErrGossipKey},
		{wire.Hello{Version: 1, Name: "another", Cluster: "test"}, connerr.ErrWrongPeer},
		{wire.Hello{Version: 1, Name: "", Cluster: "test"}, connerr.ErrWrongPeer},
		{wire.Hello{Version: 1, Name: strings.Repeat("n", 5000)}, connerr.ErrFrameTooLarge},
		{wire.Hello{Version: 1, Name: "no name"}, connerr.ErrProtocol},
	} {
		l := &harness{t, memnet.New(10_000)}
		addr, accepted := l.rawHost(c.hello)
		ep := l.endpoint(Config{Name: "a"})
		_, err := ep.Dial(context.Background(), addr, "raw")
		is(t, "dial", err, c.want, false)
		receive(t, "connection", accepted).ended()
		counts(t, ep, dialsFailed, 1)
	}
}

// TestHelloLimits checks that the limits in a hello apply where they are smaller than ours.
func TestHelloLimits(t *testing.T) {
	for _, c := range []struct {
		hello             wire.Hello
		maxBody, maxCalls int
	}{
		{wire.Hello{}, DefaultMaxBody, defaultMaxCalls},
		{wire.Hello{MaxBody: 5000, MaxCalls: 3}, 5000, 3},
		{wire.Hello{MaxBody: 1 << 63, MaxCalls: 1 << 63}, DefaultMaxBody, defaultMaxCalls},
	} {
		l := &harness{t, memnet.New(1000)}
		c.hello.Version, c.hello.Name = wire.Version, "raw"
		addr, _ := l.rawHost(c.hello)
		conn, err := l.endpoint(Config{}).Dial(context.Background(), addr, "raw")
		if err != nil {
			t.Fatal(err)
		}
		same(t, "body limit", conn.maxBody, c.maxBody)
		same(t, "call limit", conn.maxCalls, c.maxCalls)
	}
}

func withKeys(ids ...uint64) func() []uint64 { return func() []uint64 { return ids } }
