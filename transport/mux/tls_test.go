package mux

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/portmux"
	"github.com/meshnode/meshnode/transport/sockets"
)

// TestTLSWithoutALPN checks that inside TLS, the first byte identifies a client of MessagePack-RPC,
// which does not use ALPN. No other stream may get in without ALPN.
func TestTLSWithoutALPN(t *testing.T) {
	ca := testca.New(t)
	server, client := testca.TLS(t, ca.Credentials(t, "b")), testca.TLS(t, ca.Credentials(t, "a"))
	l := &harness{t, memnet.New(64 << 10)}
	taken, from := make(chan string, 1), make(chan string, 1)
	h := l.host(Config{Name: "b", TLS: server}, func(s *portmux.Handlers) {
		s.MsgpackRPC = func(nc net.Conn) {
			all, _ := io.ReadAll(nc)
			taken <- string(all)
			id := CertificateIdentity(nc)
			name, verified := id.Subject, id.Verified
			from <- fmt.Sprint(name, " ", verified)
			_ = nc.Close()
		}
	})
	open := func(data string) *tls.Conn {
		raw, err := l.net.Dial(context.Background(), h.addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = raw.Close() })
		config := mtls.ClientConfig(client, mtls.ProtoMesh).Clone()
		config.NextProtos = nil
		tc := tls.Client(raw, config)
		if _, err := tc.Write([]byte(data)); err != nil {
			t.Fatal(err)
		}
		_ = tc.CloseWrite()
		return tc
	}
	open("\x94\x00\x01\xa1m\x90")
	same(t, "taken", receive(t, "stream", taken), "\x94\x00\x01\xa1m\x90")
	same(t, "from", receive(t, "name", from), "a true")
	for n, data := range []string{"mesh", "\xf4gossip", "\x16\x03\x01", "GET /", ""} {
		_, err := io.ReadAll(open(data))
		if err == nil {
			t.Logf("%q ended without an alert", data)
		}
		testkit.Eventually(t, waitTimeout, "refusal", func() bool { return server.Stats()["tls_handshakes_failed"] == uint64(n)+1 })
	}
	same(t, "others taken", len(taken), 0)
}

// TestTLSIdentity checks the identities of callers over TLS. A node is identified by its name. Any
// other caller is identified by the subject of its certificate, even if that certificate belongs to
// a node.
func TestTLSIdentity(t *testing.T) {
	ca := testca.New(t)
	l := &harness{t, memnet.New(64 << 10)}
	who := make(chan Identity, 1)
	h := l.host(Config{Name: "b", TLS: testca.TLS(t, ca.Credentials(t, "b")), Handler: methods{"who": func(in *Incoming) {
		who <- in.Peer()
		_ = in.Reply(CodeOK, nil, nil)
	}}})
	admin, err := ca.IssueClient("admin", time.Hour)
	client := testca.TLS(t, ca.Parse(t, admin, err))
	node := testca.TLS(t, ca.Credentials(t, "a"))
	for what, c := range map[string]struct {
		cfg  Config
		want Identity
	}{
		"a client":                    {Config{TLS: client}, Identity{Cluster: "test", Subject: "admin", Role: "call", Verified: true}},
		"a node":                      {Config{Name: "a", Boot: 7, TLS: node}, Identity{Name: "a", Cluster: "test", Boot: 7, Subject: "a", Verified: true}},
		"a client with a node's":      {Config{TLS: node}, Identity{Cluster: "test", Subject: "a", Verified: true}},
		"a client with another's too": {Config{TLS: testca.TLS(t, ca.Credentials(t, "b"))}, Identity{Cluster: "test", Subject: "b", Verified: true}},
	} {
		conn := l.dial(l.endpoint(c.cfg), h)
		call(t, conn, "who", nil)
		same(t, what, receive(t, "call", who), c.want)
		same(t, "the server of "+what, conn.Peer(), Identity{Name: "b", Cluster: "test", Subject: "b", Verified: true})
	}
}

// TestTLSRotation replaces certificates, keys and CAs while calls run on old and new connections.
// No call may fail, and the old connections must stay open.
func TestTLSRotation(t *testing.T) {
	dir := t.TempDir()
	first, second := testca.New(t), testca.New(t)
	names := []string{"a", "b"}
	files, sides := make(map[string]testca.Files), make(map[string]*mtls.TLS)
	for _, name := range names {
		f := testca.NewFiles(dir, name)
		f.Trust(t, first)
		f.Issue(t, first, name)
		files[name], sides[name] = f, f.TLS(t, zerolog.Nop())
	}
	l := &harness{t, sockets.System()}
	h := l.host(Config{Name: "b", Handler: echo{}, TLS: sides["b"]})
	ep := l.endpoint(Config{Name: "a", TLS: sides["a"]})
	old := l.dial(ep, h)

	var calls atomic.Int64
	stop := make(chan struct{})
	var load sync.WaitGroup
	for range 3 {
		load.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				c, err := ep.Dial(context.Background(), h.addr, "b")
				if err != nil {
					t.Errorf("dial: %v", err)
					return
				}
				call(t, c, "echo", []byte("new"))
				call(t, old, "echo", []byte("old"))
				c.Close()
				calls.Add(2)
			}
		})
	}
	step := func(what string, change func(name string, f testca.Files)) {
		before := map[string]uint64{}
		for _, name := range names {
			before[name] = sides[name].Stats()["tls_reloads"]
			change(name, files[name])
		}
		done := calls.Load()
		testkit.Eventually(t, waitTimeout, what, func() bool {
			return sides["a"].Stats()["tls_reloads"] > before["a"] && sides["b"].Stats()["tls_reloads"] > before["b"] && calls.Load() > done+20
		})
	}
	step("a new certificate", func(name string, f testca.Files) { f.Issue(t, first, name) })
	step("both CAs", func(_ string, f testca.Files) { f.Trust(t, first, second) })
	step("certificates of the second CA", func(name string, f testca.Files) { f.Issue(t, second, name) })
	step("the second CA alone", func(_ string, f testca.Files) { f.Trust(t, second) })
	close(stop)
	load.Wait()
	same(t, "the old connection's end", old.Err(), nil)
	entry := l.endpoint(Config{Name: "a", TLS: testca.Unchecked(t, first.Credentials(t, "a", second))})
	_, err := entry.Dial(context.Background(), h.addr, "b")
	is(t, "a certificate of the first CA", err, connerr.ErrUnknownCA, false)
	t.Logf("%d calls, 0 failed", calls.Load())
}
