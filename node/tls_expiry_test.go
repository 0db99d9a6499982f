package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/simnet"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/certs"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// certLifetime is how long the certificates in an expiryHarness last that do expire.
const certLifetime = 4 * time.Second

// expiryHarness runs, in virtual time, a node a that records its callers, and peers and clients
// whose certificates expire.
type expiryHarness struct {
	*harness
	ca    *certs.Authority
	a     *Node
	begun time.Time

	mu   sync.Mutex
	seen map[string]time.Duration // by caller: when it was last taken for verified, since begun
}

// callerIdentity returns the caller's identity as the server sees it.
var callerIdentity = rpc.NewMethod[struct{}, rpc.Identity]("expiry.Seems")

func newExpiryHarness(t *testing.T) *expiryHarness {
	ca, err := certs.NewAuthority(certs.AuthorityOptions{})
	if err != nil {
		t.Fatal(err)
	}
	l := &expiryHarness{harness: newHarness(t), ca: ca, begun: time.Now(), seen: make(map[string]time.Duration)}
	l.a = l.node("a")
	agree(t, l.a)
	return l
}

// security returns a TLS configuration with certificates of the given lifetimes. The second one, if
// any, replaces the first after half of certLifetime.
func (l *expiryHarness) security(issue func(valid time.Duration) (*certs.Pair, error), lasts ...time.Duration) *transport.TLS {
	var all []*transport.Credentials
	x, err := transport.NewTLS(transport.TLSConfig{Load: func() (*transport.Credentials, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		at := min(int(time.Since(l.begun)/(certLifetime/2)), len(lasts)-1)
		if at < len(all) {
			return all[at], nil
		}
		pair, err := issue(lasts[at])
		if err != nil {
			return nil, err
		}
		creds := &transport.Credentials{CAs: x509.NewCertPool()}
		creds.CAs.AppendCertsFromPEM(l.ca.Pair().Cert)
		creds.Certificate, err = tls.X509KeyPair(pair.Cert, pair.Key)
		all = append(all, creds)
		return creds, err
	}})
	if err != nil {
		l.t.Fatal(err)
	}
	return x
}

func (l *expiryHarness) named(name string) func(time.Duration) (*certs.Pair, error) {
	return func(valid time.Duration) (*certs.Pair, error) { return l.ca.IssueNode(name, valid) }
}

func (l *expiryHarness) client(name string) func(time.Duration) (*certs.Pair, error) {
	return func(valid time.Duration) (*certs.Pair, error) { return l.ca.IssueClient(name, valid) }
}

func (l *expiryHarness) node(name string) *Node {
	n := l.Start(name, func(cfg *Config) {
		cfg.Limits = Limits{Transport: transport.Limits{Keepalive: time.Second}}
		cfg.TLS, cfg.Gossip.Key = l.security(l.named(name), 24*time.Hour), []byte(strings.Repeat("k", 32))
	})
	callerIdentity.Handle(n, func(ctx context.Context, _ *struct{}) (*rpc.Identity, error) {
		info, _ := rpc.InfoFrom(ctx)
		who := info.Caller
		l.mu.Lock()
		defer l.mu.Unlock()
		if who.Verified {
			l.seen[who.Name] = time.Since(l.begun)
		}
		return &who, nil
	})
	return n
}

// until makes calls until a time since the begin, and returns the first error. It runs in virtual
// time.
func (l *expiryHarness) until(end, every time.Duration, call func() error) error {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for ; time.Since(l.begun) < end; <-tick.C {
		if err := call(); err != nil {
			return err
		}
	}
	return nil
}

// msgpackRPC makes a call of a MessagePack-RPC client on one connection.
func (l *expiryHarness) msgpackRPC(name string) func() error {
	raw, err := l.Network(name).Dial(l.t.Context(), l.a.Addr().String())
	if err != nil {
		l.t.Fatal(err)
	}
	creds := l.security(l.client(name), certLifetime).Own()
	nc := tls.Client(raw, &tls.Config{Certificates: []tls.Certificate{creds.Certificate}, InsecureSkipVerify: true})
	l.t.Cleanup(func() { _ = raw.Close() })
	dec := msgpack.NewDecoder(nc)
	return func() error {
		request, _ := msgpack.Marshal([]any{0, 1, callerIdentity.Name(), []any{}})
		if _, err := nc.Write(request); err != nil {
			return err
		}
		_, err := dec.DecodeSlice()
		return err
	}
}

// A connection that outlives its certificate stops counting as verified at the endpoint's next
// periodic check, and a new connection needs a valid certificate.
func TestClientCertificateExpires(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newExpiryHarness(t)
		admin, err := client.Dial(t.Context(), l.a.Addr().String(), client.Config{Network: l.Network("admin"), TLS: l.security(l.client("admin"), certLifetime)})
		if err != nil {
			t.Fatal(err)
		}
		defer admin.Close()
		// x is no member, but it has the certificate of a node.
		x, err := mux.NewEndpoint(mux.Config{
			Network: l.Network("x"), Name: "x", Cluster: coreOf(l.a).cfg.Cluster, Boot: 7, KeyIDs: coreOf(l.a).gossipKeyIDs,
			TLS: (*transport.TLS)(l.security(l.named("x"), certLifetime)),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer x.Close()
		toA := x.Peer("a", l.a.Addr().String())
		var all sync.WaitGroup
		for name, call := range map[string]func() error{
			"admin":   func() error { return errOf(callerIdentity.Call(t.Context(), admin, nil)) },
			"foreign": l.msgpackRPC("foreign"),
			"x": func() error {
				conn, err := toA.Conn(t.Context())
				if err != nil {
					return err
				}
				reply, err := conn.Call(t.Context(), &mux.Request{Method: callerIdentity.Name(), Body: []byte{0x80}, Meta: wire.Meta{Partition: wire.NoPartition}})
				if err == nil {
					reply.Release()
				}
				if mux.IsUnsent(err) { // the connection has just closed; the next dial reports why
					return nil
				}
				return err
			},
		} {
			all.Go(func() {
				err := l.until(2*certLifetime, 200*time.Millisecond, call)
				l.mu.Lock()
				defer l.mu.Unlock()
				if last := l.seen[name]; last < certLifetime-time.Second || last > certLifetime+time.Second {
					t.Errorf("%s was taken for verified until %v", name, last)
				}
				if name == "foreign" && !errors.Is(err, io.EOF) || name != "foreign" && !strings.Contains(fmt.Sprint(err), "expired") {
					t.Errorf("%s: %v", name, err)
				}
			})
		}
		all.Wait()
	})
}

// A client that renews its certificate in time sees no errors, including in in-flight calls and
// streams.
func TestClientCertificateRenewalFailsNoCall(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newExpiryHarness(t)
		// A request is in flight at almost any time.
		l.Shape("admin", "", func(link *simnet.Link) { link.Latency = simnet.Uniform(20*time.Millisecond, 21*time.Millisecond) })
		handleSums(l.a)
		admin, err := client.Dial(t.Context(), l.a.Addr().String(), client.Config{Network: l.Network("admin"), TLS: l.security(l.client("admin"), certLifetime, 24*time.Hour)})
		if err != nil {
			t.Fatal(err)
		}
		defer admin.Close()
		time.Sleep(certLifetime - 200*time.Millisecond - time.Since(l.begun))
		old, err := sums.Open(t.Context(), admin)
		if err != nil {
			t.Fatal(err)
		}
		defer old.Close()
		var all sync.WaitGroup
		for what, call := range map[string]func() error{
			"call":      func() error { return errOf(callerIdentity.Call(t.Context(), admin, nil)) },
			"forwarded": func() error { return errOf(callerIdentity.Call(t.Context(), admin, nil, rpc.Key("k"))) },
			"stream": func() error {
				s, err := sums.Open(t.Context(), admin)
				if err == nil {
					s.Close()
				}
				return err
			},
		} {
			all.Go(func() {
				if err := l.until(certLifetime+500*time.Millisecond, time.Millisecond, call); err != nil {
					t.Errorf("%s, %v after the certificate ended: %v", what, time.Since(l.begun)-certLifetime, err)
				}
			})
		}
		all.Wait()
		if n := l.a.Stats()["conns_expired"]; n != 1 {
			t.Errorf("%d connections ended", n)
		}
		if _, err := old.Recv(); rpc.CodeOf(err) != rpc.Unavailable {
			t.Errorf("a stream that was opened with the old certificate: %v; want Unavailable", err)
		}
	})
}

func TestStreamEndsWithItsClientsCertificate(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newExpiryHarness(t)
		endless := rpc.NewStream[int, int]("expiry.Endless")
		endless.Handle(l.a, func(ctx context.Context, _ *rpc.ServerStream[int, int]) error {
			<-ctx.Done()
			return nil
		})
		c, err := client.Dial(t.Context(), l.a.Addr().String(), client.Config{Network: l.Network("admin"), TLS: l.security(l.client("admin"), certLifetime)})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		stream, err := endless.Open(t.Context(), c, rpc.Peer("a"), rpc.Timeout(certLifetime+time.Second))
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		if _, err := stream.Recv(); err == nil || !strings.Contains(err.Error(), "certificate has expired") {
			t.Errorf("the stream has ended with %v", err)
		}
	})
}
