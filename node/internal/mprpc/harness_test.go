package mprpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"go.uber.org/goleak"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testTimeout is how long a test waits for an expected event.
const testTimeout = 20 * time.Second

type (
	text struct{ Text string }

	// handler returns the encoded reply to a call.
	handler func(ctx context.Context, call *rpc.Call) ([]byte, error)
)

var (
	typed = rpc.NewMethod[text, text]("lab.Typed", rpc.Idempotent(), rpc.MethodTimeout(time.Minute))
	raw   = rpc.NewMethod[[]byte, []byte]("lab.Raw")
	mixed = rpc.NewMethod[[]byte, text]("lab.Mixed")
)

// harness is a gateway in front of a mesh that the test scripts. The gateway's own node serves the
// methods above.
type harness struct {
	*Gateway
	t     testing.TB
	until time.Time // when the clients' certificates expire; zero: they have none

	mu    sync.Mutex
	do    map[string]handler // by method; methods without a handler return their request body
	calls []rpc.Call         // all calls made so far
}

func newHarness(t testing.TB, limits Limits) *harness {
	l := &harness{t: t, do: make(map[string]handler)}
	own := map[string]*rpc.Spec{
		typed.Name(): typed.Spec(), raw.Name(): raw.Spec(), mixed.Name(): mixed.Spec(),
	}
	l.Gateway = New(Config{
		Invoke: l.invoke, Self: "self", Limits: limits,
		Served: func(method string) *rpc.Spec { return own[method] },
	})
	t.Cleanup(func() {
		l.Close()
		if held, calls := l.held.Load(), l.inFlight.Load(); held != 0 || calls != 0 {
			t.Errorf("at the end %d bytes are held and %d calls in flight", held, calls)
		}
	})
	return l
}

func (l *harness) invoke(ctx context.Context, call *rpc.Call) error {
	l.mu.Lock()
	l.calls = append(l.calls, *call)
	do := l.do[call.Spec.Name()]
	l.mu.Unlock()
	body, err := call.Spec.Request().Encode(nil, call.Req, 0)
	if err == nil && do != nil {
		body, err = do(ctx, call)
	}
	if err != nil {
		return err
	}
	call.Reply = &body
	return nil
}

// invoked returns the calls made so far.
func (l *harness) invoked() []rpc.Call {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]rpc.Call(nil), l.calls...)
}

func (l *harness) count(c counter) uint64 { return l.stats.counts[c].Load() }

// wantCounts fails the test unless the counters have these values and all others are 0.
func (l *harness) wantCounts(want map[string]uint64) {
	l.t.Helper()
	for name, n := range l.Stats() {
		if n != want[name] {
			l.t.Errorf("%s is %d, want %d", name, n, want[name])
		}
	}
}

// client is the other end of a connection. It decodes with a library that the gateway does not use.
type client struct {
	net.Conn
	t    testing.TB
	dec  *msgpack.Decoder
	done chan struct{} // closed when ServeConn has returned
}

// testClient is the identity of all clients.
var testClient = rpc.Identity{Name: "visitor", Verified: true}

// connect returns a client on an unbuffered in-memory connection.
func (l *harness) connect() *client {
	near, far := net.Pipe()
	return l.serve(near, far)
}

func (l *harness) serve(near, far net.Conn) *client {
	c := &client{Conn: near, t: l.t, dec: msgpack.NewDecoder(near), done: make(chan struct{})}
	go func() {
		defer close(c.done)
		l.ServeConn(far, Client{Identity: testClient, Until: l.until})
	}()
	l.t.Cleanup(func() { _ = near.Close() })
	return c
}

// send writes the values one after the other.
func (c *client) send(values ...any) {
	c.t.Helper()
	var b bytes.Buffer
	for _, v := range values {
		if err := msgpack.NewEncoder(&b).Encode(v); err != nil {
			c.t.Fatal(err)
		}
	}
	c.write(b.Bytes())
}

func (c *client) write(b []byte) {
	c.t.Helper()
	if _, err := c.Write(b); err != nil {
		c.t.Fatalf("write: %v", err)
	}
}

type answer struct {
	ID     int64
	Err    map[string]any
	Result any
}

// answer reads one answer.
func (c *client) answer() answer {
	c.t.Helper()
	a, err := c.next()
	if err != nil {
		c.t.Fatalf("no answer: %v", err)
	}
	return a
}

func (c *client) next() (a answer, err error) {
	v, err := c.dec.DecodeInterface()
	if err != nil {
		return a, err
	}
	parts, ok := widened(v).([]any)
	if !ok || len(parts) != 4 || parts[0] != int64(1) {
		return a, fmt.Errorf("%v is no response", v)
	}
	a.Result = parts[3]
	if a.ID, ok = parts[1].(int64); !ok {
		return a, fmt.Errorf("id %v of %T", parts[1], parts[1])
	}
	switch e := parts[2].(type) {
	case nil:
		return a, nil
	case map[string]any:
		a.Err = e
	case []any: // as Neovim takes it
		kind, _ := e[0].(int64)
		code, text, _ := strings.Cut(e[1].(string), ": ")
		a.Err = map[string]any{"code": code, "message": text, "not_executed": kind == 1}
	}
	if a.Err == nil || a.Result != nil {
		return a, fmt.Errorf("error %v beside result %v", parts[2], a.Result)
	}
	return a, nil
}

// widened returns v with all its integers as int64, because they arrive in the size in which they
// were sent.
func widened(v any) any {
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = widened(v[i])
		}
	case map[string]any:
		for k := range v {
			v[k] = widened(v[k])
		}
	}
	switch r := reflect.ValueOf(v); {
	case r.CanInt():
		return r.Int()
	case r.CanUint():
		return int64(r.Uint())
	}
	return v
}

// ask sends one request and reads its answer.
func (c *client) ask(id int64, method any, params ...any) answer {
	c.t.Helper()
	if params == nil {
		params = []any{}
	}
	c.send([]any{0, id, method, params})
	a := c.answer()
	if a.ID != id {
		c.t.Fatalf("the answer to %d is for %d", id, a.ID)
	}
	return a
}

// wantCode fails the test unless the answer is an error with that code.
func (a answer) wantCode(t testing.TB, what string, code rpc.Code) {
	t.Helper()
	if a.Err["code"] != code.String() || a.Err["message"] == "" {
		t.Errorf("%s: error %v, result %v, want %v", what, a.Err, a.Result, code)
	}
}

func (a answer) wantResult(t testing.TB, what string, want any) {
	t.Helper()
	if a.Err != nil || !reflect.DeepEqual(a.Result, want) {
		t.Errorf("%s: error %v, result %#v, want %#v", what, a.Err, a.Result, want)
	}
}

// wantEnd waits until the gateway has closed the connection and returned from ServeConn.
func (c *client) wantEnd(what string) {
	c.t.Helper()
	if a, err := c.next(); err == nil {
		c.t.Errorf("%s: answer %v", what, a)
	} else if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrClosedPipe) {
		c.t.Errorf("%s: %v", what, err)
	}
	await(c.t, what, c.done)
}

// await waits until a channel is closed or has a value.
func await[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()
	return testkit.Await(t, testTimeout, what, ch)
}
