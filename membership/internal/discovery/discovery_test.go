package discovery

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"pgregory.net/rapid"

	"github.com/meshnode/meshnode/membership/internal/roster"
	"github.com/meshnode/meshnode/membership/member"
)

// A member of another version is refused for its version, whatever else its metadata holds.
func TestProtocolMismatchTakesPrecedence(t *testing.T) {
	c := &Controller{cfg: Config{Meta: member.Meta{Protocol: 2}}}
	var buf bytes.Buffer
	enc := msgpack.NewEncoder(&buf)
	enc.UseCompactInts(true)
	if err := enc.Encode([]any{1, 7, "z", 1.5, 0, 3, 16384, 50, "", []any{"a new form"}}); err != nil {
		t.Fatal(err)
	}
	_, err := c.CheckCompatible("a", buf.Bytes())
	if !errors.Is(err, member.ErrProtocolMismatch) || !strings.Contains(err.Error(), "protocol 3, this node protocol 2") {
		t.Errorf("got %v", err)
	}
}

// KnownPeers may contain anything. Only the first valid, distinct addresses of other nodes are
// used.
func TestUsablePeers(t *testing.T) {
	own := netip.MustParseAddrPort("10.0.0.1:7101")
	rapid.Check(t, func(t *rapid.T) {
		texts := []string{"10.0.0.1:7101", "10.0.0.2:7101", "[::ffff:10.0.0.2]:7101", "10.0.0.3:0", "0.0.0.0:7", "[::1]:7", "224.0.0.1:7"}
		cfg := Config{Name: "a", Advertise: own}
		n := rapid.IntRange(0, 2*member.MaxKnownPeers).Draw(t, "n")
		for i := range n {
			k := member.KnownPeer{Name: rapid.SampledFrom([]string{"a", "b", "", "x/y", "c"}).Draw(t, "name")}
			if text := rapid.SampledFrom(append(texts, "", "fresh")).Draw(t, "addr"); text == "fresh" {
				k.Addr = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 7101)
			} else if text != "" {
				k.Addr = netip.MustParseAddrPort(text)
			}
			cfg.Join.KnownPeers = append(cfg.Join.KnownPeers, k)
		}
		want := map[netip.AddrPort]bool{} // a straightforward second implementation
		for _, k := range cfg.Join.KnownPeers {
			addr := netip.AddrPortFrom(k.Addr.Addr().Unmap(), k.Addr.Port())
			if (k.Name == "b" || k.Name == "c") && addr != own && k.Addr.Port() != 0 && k.Addr.IsValid() &&
				!k.Addr.Addr().IsUnspecified() && !k.Addr.Addr().IsMulticast() && len(want) < member.MaxKnownPeers {
				want[addr] = true
			}
		}
		got := usablePeers(&cfg)
		if len(got) != len(want) {
			t.Fatalf("%d of %v; want %d", len(got), cfg.Join.KnownPeers, len(want))
		}
		for _, k := range got {
			if !want[k.Addr] {
				t.Fatalf("%v is not to be tried", k)
			}
		}
	})
}

// An address of this host at which nobody else can be counts as the node's own. One that may lead
// elsewhere does not.
func TestOwnAddresses(t *testing.T) {
	nic := netip.MustParseAddr("10.1.1.1")
	a := &Controller{cfg: Config{Advertise: netip.MustParseAddrPort("127.0.0.1:7101")}}
	a.cfg.Join.OnHost = func(a netip.Addr) bool { return a == nic }
	port := a.cfg.Advertise.Port()
	errRefused := &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}
	for _, tt := range []struct {
		addr string
		err  error
		own  bool
	}{
		{a.cfg.Advertise.String(), nil, true},
		{fmt.Sprintf("127.0.0.9:%d", port), errSelf, true},
		{"10.1.1.1:9", errSelf, true},
		{"10.1.1.2:9", errSelf, false},
		{fmt.Sprintf("[::1]:%d", port), errRefused, true},
		{fmt.Sprintf("[::1]:%d", port+1), errRefused, false},
		{fmt.Sprintf("127.0.0.2:%d", port), errRefused, false}, // another node may be about to start there
		{fmt.Sprintf("[::1]:%d", port), member.ErrGossipKeyMismatch, false},
	} {
		if got := a.ownAddr(netip.MustParseAddrPort(tt.addr), tt.err); got != tt.own {
			t.Errorf("%s, %v: own %v", tt.addr, tt.err, got)
		}
	}
}

// The members that were lost last are contacted in every round. The others take turns, and none is
// contacted twice before all were contacted once.
func TestHealRotation(t *testing.T) {
	r := roster.New()
	for i := range 100 {
		name := fmt.Sprintf("crashed%03d", i)
		r.Set(member.Info{Name: name, Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 7101)}, time.Now())
		r.Remove(name, time.Now())
	}
	d := &search{c: &Controller{roster: r}, rnd: rand.New(rand.NewPCG(1, 1))}
	recent, rest := d.missingMembers()
	if len(recent) != maxHealRecent || len(rest) != 100-maxHealRecent {
		t.Fatalf("%d recent, %d others", len(recent), len(rest))
	}
	asked := map[string]int{}
	for range (len(rest) + 23) / 24 {
		for _, p := range d.rotate(rest, 24) {
			asked[p.name]++
			d.lastTried = p.name
		}
	}
	for _, p := range rest {
		if n := asked[p.name]; n < 1 || n > 2 {
			t.Errorf("%s was asked %d times", p.name, n)
		}
	}
}

// Nobody can use a node to probe other hosts again and again.
func TestReachAttemptsAreBounded(t *testing.T) {
	l, now := newReachLimiter(), time.Unix(1000, 0)
	host := netip.MustParseAddr("10.0.0.1")
	tries := 0
	for i := range 1000 { // for 10 s
		at := now.Add(time.Duration(i) * 10 * time.Millisecond)
		if l.begin("x", host, at) {
			tries++
			l.end("x", host, true, at)
		}
	}
	if tries > reachFailures+10 || tries < 10 {
		t.Errorf("%d attempts in 10 s", tries)
	}
	if !l.begin("x", netip.MustParseAddr("10.0.0.2"), now) || l.begin("x", netip.MustParseAddr("10.0.0.3"), now) {
		t.Error("want one attempt for a name at a time")
	}
	begun := 1
	for i := range 2 * maxReachAttempts {
		if l.begin(fmt.Sprint("n", i), netip.AddrFrom4([4]byte{10, 1, 0, byte(i)}), now) {
			begun++
		}
	}
	if begun != maxReachAttempts {
		t.Errorf("%d attempts at once; want %d", begun, maxReachAttempts)
	}
	for i := range 3 * reachHosts {
		name := fmt.Sprint("m", i)
		l.end(name, netip.AddrFrom4([4]byte{10, 2, byte(i >> 8), byte(i)}), true, now)
	}
	if len(l.failed) > reachHosts {
		t.Errorf("%d hosts are remembered", len(l.failed))
	}
}
