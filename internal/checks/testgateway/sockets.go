package testgateway

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
)

// Sockets lets users call the kind room, and serves everything to the token "secret". Its cleanup checks that
// closed sockets hold nothing.
type Sockets struct {
	*Harness
	Gateway *gateway.Gateway
}

// NewSockets starts a node and its gateway. setup, if not nil, adds the kind room.
func NewSockets(t *testing.T, setup func(*node.Node), limits gateway.Limits) *Sockets {
	l := New(t, 1, gateway.Config{})
	n := l.Members[0]
	if setup != nil {
		setup(n)
	}
	extension.Of(n).Policy.Set(&policy.Policy{Rules: []policy.Rule{
		{Users: true, Methods: []string{"room.Say", "room.Plan", "room.Left", "room.Text", "room.WatchEvents", "cart.Fail"}, Keys: []string{"*"}},
		{Callers: []string{"*"}, Methods: []string{"room.*", "cart.*"}},
	}})
	g := gateway.New(n, gateway.Config{Limits: limits, Access: gateway.Access{JWT: gateway.JWT{Dev: true}, Tokens: []gateway.Token{{Name: "backend", Secret: "secret"}, {Secret: "metrics", MetricsOnly: true}}}})
	l.URLs[0] = l.Serve(g)
	time.Sleep(time.Second)
	s := &Sockets{l, g}
	t.Cleanup(func() { s.WantNoSocketsAfter(2 * CloseTimeout) })
	return s
}

// WantNoSocketsAfter waits, and checks that no socket holds anything.
func (l *Sockets) WantNoSocketsAfter(d time.Duration) {
	l.T.Helper()
	time.Sleep(d)
	in := l.Gateway.Inspect()
	if held := fmt.Sprint(in.Sockets, in.SocketSlots, in.Streams, in.BodyBytes); held != "0 0 0 0" {
		l.T.Errorf("sockets, slots, streams and bytes: %s", held)
	}
}

// HelloLine returns the first line of a socket.
func HelloLine(token string) string { return `{"hello":{"client":"c","token":"` + token + `"}}` }

// CallText returns the line of a call with the key k.
func CallText(id int, method string, request any) string {
	return fmt.Sprintf(`{"id":%d,"call":{"method":%q,"key":"k","request":%v}}`, id, method, request)
}

// SocketClient reads, and so answers pings, only within Next.
type SocketClient struct {
	*websocket.Conn
	T     testing.TB
	lines []string
}

// OpenSocket connects to the first gateway.
func (l *Harness) OpenSocket() *SocketClient {
	l.T.Helper()
	conn, _, err := websocket.Dial(l.T.Context(), l.URLs[0]+ConnectPath, &websocket.DialOptions{HTTPClient: l.Client})
	if err != nil {
		l.T.Fatal(err)
	}
	conn.SetReadLimit(-1)
	l.T.Cleanup(func() { _ = conn.CloseNow() })
	return &SocketClient{Conn: conn, T: l.T}
}

// Greet opens a socket, and exchanges hellos.
func (l *Harness) Greet(token string) *SocketClient {
	l.T.Helper()
	return l.OpenSocket().Send(HelloLine(token)).Want(`^{"hello"`)
}

// Send writes lines in one message.
func (c *SocketClient) Send(lines ...string) *SocketClient {
	_ = c.Write(c.T.Context(), websocket.MessageText, []byte(strings.Join(lines, "\n"))) // Next reports a close
	return c
}

// Next returns a line, or "closed STATUS".
func (c *SocketClient) Next() (line string) {
	if len(c.lines) == 0 {
		ctx, cancel := context.WithTimeout(c.T.Context(), 3*time.Minute)
		defer cancel()
		_, text, err := c.Read(ctx)
		if err != nil {
			return fmt.Sprintf("closed %d", websocket.CloseStatus(err))
		}
		c.lines = strings.Split(string(text), "\n")
	}
	line, c.lines = c.lines[0], c.lines[1:]
	return line
}

// Want matches the next lines against regular expressions.
func (c *SocketClient) Want(patterns ...string) *SocketClient {
	c.T.Helper()
	for _, pattern := range patterns {
		if line := c.Next(); !regexp.MustCompile(pattern).MatchString(line) {
			c.T.Fatalf("got %.300s, want %s", line, pattern)
		}
	}
	return c
}

// WantClose expects an error with an HTTP status, and then the close.
func (c *SocketClient) WantClose(status int) {
	c.T.Helper()
	c.Want(fmt.Sprint(`^{"error":.*"status":`, status), fmt.Sprint("closed 4", status))
}
