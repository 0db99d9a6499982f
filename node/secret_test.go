package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/simnet"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

func newSecret() string { return membership.FormatKey(membership.GenerateKey()) }

// newSecretHarness returns a harness whose nodes have a secret, and the default probe timeout.
func newSecretHarness(t *testing.T, secret string) *harness {
	l := newHarness(t)
	l.silence = true
	l.edit = func(cfg *Config) { cfg.Secret, cfg.Insecure = secret, false }
	return l
}

func TestNodeBeyondLoopbackNeedsProtection(t *testing.T) {
	secret, key := newSecret(), membership.GenerateKey()
	certificates := testca.TLS(t, testca.New(t).Credentials(t, "a"))
	for name, c := range map[string]struct {
		cfg     Config
		refusal string // empty: it is accepted
	}{
		"loopback":                 {Config{Bind: "127.0.0.1:1"}, ""},
		"localhost":                {Config{Bind: "localhost:1", Advertise: "[::1]:1"}, ""},
		"all interfaces":           {Config{Bind: ":1", Cluster: "shop"}, "meshnode keygen --out secret"},
		"a host name":              {Config{Bind: "shop.internal:1", Cluster: "shop"}, "--insecure-mesh"},
		"advertised elsewhere":     {Config{Advertise: "192.0.2.1:1", Cluster: "shop"}, "192.0.2.1:1 is not on loopback"},
		"advertised on loopback":   {Config{Bind: "0.0.0.0:1", Advertise: "127.0.0.1:1", Cluster: "shop"}, "0.0.0.0:1 is not on loopback"},
		"only a gossip key":        {Config{Bind: ":1", Cluster: "shop", Gossip: Gossip{Key: key}}, "even with a gossip key"},
		"a secret":                 {Config{Bind: ":1", Secret: secret + "\r\n"}, ""},
		"certificates":             {Config{Bind: ":1", Cluster: "shop", TLS: certificates, Gossip: Gossip{Key: key}}, ""},
		"certificates, no name":    {Config{Bind: ":1", TLS: certificates, Gossip: Gossip{Key: key}}, "set Cluster"},
		"insecure":                 {Config{Bind: ":1", Cluster: "shop", Insecure: true}, ""},
		"insecure without a name":  {Config{Bind: ":1", Insecure: true}, "set Cluster"},
		"secret and certificates":  {Config{Secret: secret, TLS: certificates}, "cannot be combined"},
		"secret and a gossip key":  {Config{Secret: secret, Gossip: Gossip{Key: key}}, "cannot be combined"},
		"secret and Insecure":      {Config{Secret: secret, Insecure: true}, "cannot be combined"},
		"a passphrase as a secret": {Config{Secret: "swordfish"}, "invalid secret"},
	} {
		c.cfg.Name = "a"
		n, err := New(c.cfg)
		if err == nil {
			n.Close()
		}
		if isRefusal := errors.Is(err, ErrConfig) && strings.Contains(err.Error(), c.refusal); c.refusal == "" && err != nil || c.refusal != "" && !isRefusal {
			t.Errorf("%s: got %v; want %q", name, err, c.refusal)
		}
	}
}

func TestOnlyAnInsecureNodeBeyondLoopbackWarns(t *testing.T) {
	var log strings.Builder
	(&gossip.Protection{Bind: "127.0.0.1:7101", Insecure: true}).WarnIfOpen(zerolog.New(&log))
	if log.Len() > 0 {
		t.Errorf("a node on loopback logs %s", &log)
	}
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		for name, want := range map[string]int{"insecure": 1, "secret": 0} {
			cfg := l.config(name)
			cfg.Network = l.Network(name) // not marked as simulated
			cfg.Seeds = nil
			cfg.Logger = cfg.Logger.Level(zerolog.WarnLevel)
			if cfg.Insecure = name == "insecure"; !cfg.Insecure {
				cfg.Secret = newSecret()
			}
			l.launch(cfg)
			if log := l.Log(name).String(); strings.Count(log, "\n") != want || strings.Count(log, "the mesh is insecure") != want {
				t.Errorf("%s has logged:\n%s", name, log)
			}
		}
	})
}

func TestSecretAdmitsItsHoldersAsAdmins(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		secret := newSecret()
		l := newSecretHarness(t, secret)
		nodes := l.cluster("a", "b", "c")
		callerIdentity.Handle(nodes[1], func(ctx context.Context, _ *struct{}) (*rpc.Identity, error) {
			info, _ := rpc.InfoFrom(ctx)
			return &info.Caller, nil
		})
		agree(t, nodes...)
		c := dial(t, nodes[0], client.Config{Secret: secret})
		for caller, want := range map[rpc.Caller]rpc.Identity{
			c:        {Name: "secret", Role: rpc.RoleAdmin, Verified: true},
			nodes[2]: {Name: "c", Role: rpc.RoleAdmin, Verified: true, Member: true},
		} {
			got, err := callerIdentity.Call(t.Context(), caller, nil, rpc.Peer("b"))
			if err != nil || got.Name != want.Name || got.Role != want.Role || !got.Verified || got.Member != want.Member {
				t.Errorf("got %+v, %v; want %+v", got, err, want)
			}
		}
		if dials := nodes[0].Stats()["identities_proven"]; dials != 0 {
			t.Errorf("%d members were dialed to verify their names", dials)
		}
		_, err := keyring.Broadcast(t.Context(), c, &keyring.Request{Op: keyring.List})
		if e := wantCode(t, err, rpc.FailedPrecondition); !strings.Contains(e.Message, "three rounds") {
			t.Errorf("the keys command gets %v", e)
		}
		for _, name := range []string{"a", "b", "c"} {
			if strings.Contains(l.Log(name).String(), secret) {
				t.Errorf("%s has logged its secret", name)
			}
		}
	})
}

func TestSecretKeepsStrangersOut(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		secret, other := newSecret(), newSecret()
		l := newSecretHarness(t, secret)
		a := l.cluster("a")[0]
		for _, stranger := range []struct {
			secret string
			want   error
		}{{"", transport.ErrTLSRequired}, {other, transport.ErrSecret}, {other + " " + secret, transport.ErrSecret}} {
			_, err := client.Dial(t.Context(), a.Addr().String(), client.Config{Network: l.Network("client"), Secret: stranger.secret})
			if !errors.Is(err, stranger.want) {
				t.Errorf("a client gets %v; want %v", err, stranger.want)
			}
			cfg := l.config("x")
			cfg.Secret = stranger.secret
			if err := l.Launch(l.build(cfg)); !errors.Is(err, stranger.want) {
				t.Errorf("a node gets %v; want %v", err, stranger.want)
			}
		}
		if names := a.Members().Names(); len(names) != 1 {
			t.Errorf("the members are %v", names)
		}
	})
}

func TestNodeKeepsItsSecretsAfterARefusedChange(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		secret, next := newSecret(), newSecret()
		a := newSecretHarness(t, secret).cluster("a")[0]
		before := fmt.Sprint(coreOf(a).secretIDs())
		for _, refused := range []string{"", "swordfish", secret + " swordfish", next, next + " " + secret, secret + " " + next + " " + newSecret()} {
			if err := a.SetSecret(refused); err == nil || strings.Contains(err.Error(), secret) || strings.Contains(err.Error(), "swordfish") {
				t.Errorf("SetSecret(%q) returns %v", refused, err)
			}
		}
		if ping, err := adminrpc.Ping.Call(t.Context(), dial(t, a, client.Config{Secret: secret}), nil); err != nil || fmt.Sprint(ping.Secrets) != before {
			t.Errorf("got %+v, %v; want the secrets %s", ping, err, before)
		}
		if err := newHarness(t).cluster("plain")[0].SetSecret(secret); err == nil {
			t.Error("a plaintext node has accepted a secret")
		}
	})
}

// a and b reach each other only through c. The slow calls outlast the time for which a stopping relay would carry them.
func TestRotationFailsNoCall(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		old, next := newSecret(), newSecret()
		l := newSecretHarness(t, old)
		var notified, sent atomic.Int64
		l.do = map[string]workFunc{
			"slow": func(context.Context, *Node, *job) (*report, error) {
				time.Sleep(7 * time.Second)
				return &report{}, nil
			},
			"count": func(ctx context.Context, _ *Node, _ *job) (*report, error) {
				if time.Sleep(2 * time.Millisecond); ctx.Err() == nil {
					notified.Add(1)
				}
				return &report{}, nil
			},
		}
		nodes := l.cluster("a", "b", "c")
		c := dial(t, nodes[0], client.Config{Secret: old, Network: l.Network("client")})
		awaitClientView(t, c, 3)
		l.Shape("", "", func(link *simnet.Link) { link.Latency = simnet.Constant(3 * time.Millisecond) })
		l.Cut("a", "b")
		testkit.EventuallyNoError(t, waitTimeout, "a reaches b through c", func() error {
			return errOf(safe.Call(t.Context(), nodes[0], &job{}, rpc.Peer("b")))
		})

		ctx, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		repeat := func(what string, gap time.Duration, call func() error) {
			load.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(gap) {
					if err := call(); err != nil {
						t.Errorf("%s: %v", what, err)
						return
					}
				}
			})
		}
		for from, caller := range map[string]rpc.Caller{"a": nodes[0], "the client": c} {
			for _, to := range []string{"b", "c"} {
				key := rpc.Key(keysOf(nodes[0], to, 1)[0])
				what := from + " to " + to
				repeat(what, 10*time.Millisecond, func() error {
					got, err := work.Call(t.Context(), caller, &job{}, key)
					if err == nil && got.Node != to {
						return fmt.Errorf("%s has answered", got.Node)
					}
					return err
				})
				repeat(what+", slowly", 0, func() error {
					return errOf(work.Call(t.Context(), caller, &job{Do: "slow"}, key, rpc.Timeout(time.Minute)))
				})
				repeat(what+", one way", 4*time.Millisecond, func() error {
					sent.Add(1)
					return work.Notify(t.Context(), caller, &job{Do: "count"}, key)
				})
			}
		}
		for _, round := range []string{old + "\n" + next, next + "\n" + old, next} {
			for _, set := range []func(string) error{nodes[2].SetSecret, nodes[1].SetSecret, c.SetSecret, nodes[0].SetSecret} {
				time.Sleep(time.Second)
				if err := set(round); err != nil {
					t.Fatal(err)
				}
			}
		}
		time.Sleep(mux.RevocationGrace + time.Second)
		stop()
		load.Wait()
		testkit.Eventually(t, waitTimeout, "every one-way call arrives", func() bool { return notified.Load() == sent.Load() })
		agree(t, nodes...)
		if nodes[2].Stats()["relays"] < 2 {
			t.Error("no relayed connection was replaced")
		}
		l.Heal()
		l.edit = func(cfg *Config) { cfg.Secret, cfg.Insecure = next, false }
		agree(t, append(nodes, l.start("d"))...)
	})
}

// The sender does not track one-way calls, so its connection is idle while they run or wait for their turn.
func TestRotationCancelsNoOneWayCall(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		old, next := newSecret(), newSecret()
		nodes := newSecretHarness(t, old+" "+next).cluster("a", "b")
		var completed atomic.Int64
		slow := rpc.NewMethod[struct{}, struct{}]("secret.Slow", rpc.Concurrency(1))
		slow.Handle(nodes[1], func(ctx context.Context, _ *struct{}) (*struct{}, error) {
			if time.Sleep(time.Second); ctx.Err() == nil {
				completed.Add(1)
			}
			return nil, nil
		})
		agree(t, nodes...)
		for range 3 {
			if err := slow.Notify(t.Context(), nodes[0], nil, rpc.Peer("b"), rpc.Timeout(time.Minute)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(100 * time.Millisecond)
		if err := nodes[1].SetSecret(next + " " + old); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(4 * time.Second); completed.Load() != 3 {
			t.Errorf("%d of 3 one-way calls have completed", completed.Load())
		}
	})
}

func TestMeshPortWithASecretServesNoMsgpackRPC(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSecretHarness(t, newSecret())
		a := l.cluster("a")[0]
		raw, err := l.Network("client").Dial(t.Context(), a.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		nc := tls.Client(raw, &tls.Config{Certificates: []tls.Certificate{coreOf(a).cfg.TLS.Own().Certificate}, InsecureSkipVerify: true})
		if _, err := nc.Write([]byte("\x94\x00\x01\xa9mesh.Ping\x90")); err != nil {
			t.Fatal(err)
		}
		if n, _ := nc.Read(make([]byte, 1)); n > 0 {
			t.Error("the port answers")
		}
	})
}

// The holder of the old secret does not rotate, and does not close its connection either.
func TestRemovedSecretLosesItsOpenConnection(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		old, next := newSecret(), newSecret()
		l := newSecretHarness(t, next+" "+old)
		a := l.cluster("a")[0]
		endless := rpc.NewStream[int, int]("secret.Endless")
		endless.Handle(a, func(ctx context.Context, _ *rpc.ServerStream[int, int]) error {
			<-ctx.Done()
			return nil
		})
		c := dial(t, a, client.Config{Secret: old + " " + next, ContactOnly: true})
		stream, err := endless.Open(t.Context(), c, rpc.Timeout(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()

		removed := time.Now()
		if err := a.SetSecret(next); err != nil {
			t.Fatal(err)
		}
		if _, err := work.Call(t.Context(), c, &job{Key: "late"}); err == nil || len(l.executed("late")) > 0 {
			t.Errorf("a call with the removed secret returns %v, and ran on %v", err, l.executed("late"))
		}
		if _, err := stream.Recv(); err == nil || err == io.EOF || time.Since(removed).Round(time.Second) != mux.RevocationGrace {
			t.Errorf("the stream ends with %v after %v", err, time.Since(removed))
		}
	})
}

// A relay that has replaced its secret keeps the old connections for their streams, but not beyond its own stop.
func TestRelayStopsDuringARotation(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		old, next := newSecret(), newSecret()
		l := newSecretHarness(t, old+" "+next)
		nodes := l.cluster("a", "b", "c")
		handleSums(nodes[1])
		agree(t, nodes...)
		l.Cut("a", "b")
		testkit.EventuallyNoError(t, waitTimeout, "a opens a stream to b through c", func() error {
			if _, err := safe.Call(t.Context(), nodes[0], &job{}, rpc.Peer("b")); err != nil {
				return err
			}
			stream, err := sums.Open(t.Context(), nodes[0], rpc.Peer("b"))
			if err == nil {
				t.Cleanup(stream.Close)
			}
			return err
		})
		if err := nodes[2].SetSecret(next + " " + old); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		stopNode(t, nodes[2])
	})
}
