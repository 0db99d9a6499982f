package mprpc

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// from is a connection with a given remote address.
type from struct {
	net.Conn
	addr string
}

func (f from) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(f.addr + ":1"))
}

// connectFrom is like connect, but with a remote address. The client's reads and writes time out.
func (l *harness) connectFrom(addr string) *client {
	near, far := net.Pipe()
	_ = near.SetDeadline(time.Now().Add(testTimeout))
	return l.serve(near, from{far, addr})
}

// At MaxConns, a new connection evicts the one that has been idle longest.
func TestIdleConnIsEvicted(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{MaxConns: 2})
	one, other := l.connectFrom("10.0.0.1"), l.connectFrom("10.0.0.1")
	other.ask(1, "x", "y").wantResult(t, "second", "y")
	one.ask(1, "x", "y").wantResult(t, "first", "y")
	third := l.connectFrom("10.0.0.1")
	other.wantEnd("the second")
	third.ask(1, "x", "y").wantResult(t, "third", "y")
	one.ask(2, "x", "y").wantResult(t, "first again", "y")
	l.wantCounts(map[string]uint64{"mprpc_conns": 3, "mprpc_calls": 4, "mprpc_conns_displaced": 1})
	_ = one.Close()
	await(t, "the first leaves", one.done)
	l.connectFrom("10.0.0.1").ask(1, "x", "y").wantResult(t, "fourth", "y")
	third.ask(2, "x", "y").wantResult(t, "third again", "y")
}

// Clients with requests in flight stay connected. A newcomer is refused if its address has as many
// clients as any other.
func TestBusyConnsAreNotEvicted(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{MaxConns: 2})
	release := l.block("block")
	one, other := l.connectFrom("10.0.0.1"), l.connectFrom("10.0.0.1")
	one.send([]any{0, 1, "block", []any{}})
	other.send([]any{0, 1, "block", []any{}})
	testkit.Eventually(t, testTimeout, "two in flight", func() bool { return len(l.invoked()) == 2 })
	l.connectFrom("10.0.0.1").wantEnd("third")
	release()
	one.answer().wantResult(t, "first", true)
	other.answer().wantResult(t, "second", true)
	l.wantCounts(map[string]uint64{
		"mprpc_conns": 2, "mprpc_calls": 2, "mprpc_conns_refused": 1, "mprpc_over_limit": 1,
	})
}

// A single address cannot keep others out, whatever its clients send: nothing, one byte, one valid
// request, or a request that hangs.
func TestConnectionFlood(t *testing.T) {
	t.Parallel()
	for what, text := range map[string]string{
		"nothing": "", "a byte": "\x94", "a request": "\x94\x00\x01\xa1x\x91\x01", "one that hangs": "\x94\x00\x01\xa5block\x90",
	} {
		l := newHarness(t, Limits{MaxConns: 10})
		defer l.block("block")()
		friend := l.connectFrom("10.0.0.1")
		friend.ask(1, "x", "y").wantResult(t, what+", before", "y")
		for range 30 {
			c := l.connectFrom("10.0.0.7")
			if text == "" {
				continue
			}
			if _, err := c.Write([]byte(text)); err == nil && what == "a request" {
				_, _ = c.next()
			}
		}
		l.connectFrom("10.0.0.1").ask(1, "x", "y").wantResult(t, what+", another", "y")
		l.connectFrom("10.0.0.2").ask(1, "x", "y").wantResult(t, what+", from elsewhere", "y")
		friend.ask(2, "x", "y").wantResult(t, what+", still there", "y")
	}
}
