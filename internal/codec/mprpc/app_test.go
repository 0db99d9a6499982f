package mprpc

import (
	"context"
	"reflect"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

// serving connects a client that serves the service cart, and returns the function that calls it.
func (l *harness) serving(cancels bool) (*client, ServeFunc) {
	l.t.Helper()
	offers := make(chan ServeFunc, 1)
	l.onOffer = func(services []string, do ServeFunc) {
		if !reflect.DeepEqual(services, []string{"cart"}) {
			l.t.Errorf("offered are %v", services)
		}
		offers <- do
	}
	c := l.connect()
	c.ask(1, "mesh.Serve", map[string]any{"services": []string{"cart.*"}, "cancels": cancels}).
		wantResult(l.t, "mesh.Serve", map[string]any{"node": "self"})
	return c, await(l.t, "the offer", offers)
}

// message reads one message of the gateway.
func (c *client) message() []any {
	c.t.Helper()
	v, err := c.dec.DecodeInterface()
	if err != nil {
		c.t.Fatalf("no message: %v", err)
	}
	return widened(v).([]any)
}

// outcome is the result of a call to an app.
type outcome struct {
	body string
	err  *rpc.Error
}

// start makes a call to an app.
func start(ctx context.Context, do ServeFunc, method, req string) <-chan outcome {
	ended := make(chan outcome, 1)
	go func() {
		body, err := do(ctx, method, []byte(req))
		o := outcome{body: string(body)}
		if err != nil {
			o.err = rpc.AsError(err)
		}
		ended <- o
	}()
	return ended
}

// An app receives calls as requests and may respond in any order.
func TestAppServes(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	c, do := l.serving(false)
	first := start(t.Context(), do, "cart.Add", "\xa3tea")
	one := c.message()
	second := start(t.Context(), do, "cart.Raw", "\xc1") // no msgpack
	two := c.message()
	for i, want := range []struct {
		got    []any
		method string
		req    any
	}{{one, "cart.Add", "tea"}, {two, "cart.Raw", []byte{0xc1}}} {
		params := want.got[3].([]any)
		if want.got[0] != int64(0) || want.got[2] != want.method || len(params) != 2 || !reflect.DeepEqual(params[0], want.req) {
			t.Errorf("request %d is %v", i, want.got)
		}
	}
	c.send([]any{1, 99, nil, "nobody asked"})
	c.send([]any{1, two[1], nil, 2})
	c.send([]any{1, one[1], nil, map[string]any{"a": nil}})
	if got := await(t, "the second call", second); got.err != nil || got.body != "\x02" {
		t.Errorf("the second call: %q, %v", got.body, got.err)
	}
	if got := await(t, "the first call", first); got.err != nil || got.body != "\x81\xa1a\xc0" {
		t.Errorf("the first call: %q, %v", got.body, got.err)
	}
	c.ask(5, "x", "its own call").wantResult(t, "beside serving", "its own call")
}

func TestAppErrors(t *testing.T) {
	t.Parallel()
	type m = map[string]any
	l := newHarness(t, Limits{})
	c, do := l.serving(false)
	for i, one := range []struct {
		sent    any
		code    rpc.Code
		message string
	}{
		{"NotFound: no cart", rpc.NotFound, "no cart"},
		{"KeyError: 'tea'", rpc.Internal, "KeyError: 'tea'"},
		{"PermissionDenied", rpc.PermissionDenied, ""},
		{"OK: no", rpc.Internal, "OK: no"},
		{[]any{0, "AlreadyExists: it does"}, rpc.AlreadyExists, "it does"},
		{m{"code": "Unavailable", "message": "later", "detail": []byte("d"), "not_executed": true}, rpc.Unavailable, "later"},
		{m{"message": "only text"}, rpc.Internal, "only text"},
		{m{"color": "red"}, rpc.Internal, "the app failed, with an error that is neither text nor a map with a message"},
		{true, rpc.Internal, "the app failed, with an error that is neither text nor a map with a message"},
	} {
		call := start(t.Context(), do, "cart.Add", "\xc0")
		c.send([]any{1, c.message()[1], one.sent, nil})
		got := await(t, "the call", call)
		if got.err == nil || got.err.Code != one.code || got.err.Message != one.message {
			t.Errorf("%d: %v", i, got.err)
			continue
		}
		full := one.code == rpc.Unavailable
		if rpc.NotExecuted(got.err) != full || (string(got.err.Detail) == "d") != full {
			t.Errorf("%d: detail %q, not executed: %v", i, got.err.Detail, rpc.NotExecuted(got.err))
		}
	}
}

// An app that opts in is notified of cancelled calls.
func TestAppIsNotifiedOfCancellation(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	c, do := l.serving(true)
	ctx, cancel := context.WithCancel(t.Context())
	call := start(ctx, do, "cart.Add", "\xc0")
	id := c.message()[1]
	cancel()
	if got := await(t, "the call", call); got.err == nil || got.err.Code != rpc.Canceled {
		t.Errorf("the call: %v", got.err)
	}
	if got, want := c.message(), []any{int64(2), "mesh.Cancel", []any{id}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the program is told %v, want %v", got, want)
	}
	c.send([]any{1, id, nil, "too late"})
	c.ask(2, "x", "fine").wantResult(t, "afterwards", "fine")
}

// When an app disconnects, its services are unregistered at once and its calls fail.
func TestAppDisconnects(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	c, do := l.serving(false)
	call := start(t.Context(), do, "cart.Add", "\xc0")
	c.message()
	_ = c.Close()
	if got := await(t, "the call", call); got.err == nil || got.err.Code != rpc.Unavailable || rpc.NotExecuted(got.err) {
		t.Errorf("a call under way: %v", got.err)
	}
	await(t, "the end", c.done)
	if l.withdrawn != 1 {
		t.Errorf("it was withdrawn %d times", l.withdrawn)
	}
	if got := await(t, "the call", start(t.Context(), do, "cart.Add", "\xc0")); !rpc.NotExecuted(got.err) {
		t.Errorf("a later call: %v", got.err)
	}
}

// Drain keeps apps connected. DrainApps lets their pending calls complete.
func TestAppsDrainLast(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	c, do := l.serving(false)
	l.Drain(t.Context())
	call := start(t.Context(), do, "cart.Add", "\xc0")
	id := c.message()[1]
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		l.DrainApps(t.Context())
	}()
	eventually(t, "the program is withdrawn", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.withdrawn == 1
	})
	refused := c.ask(9, "x")
	refused.wantCode(t, "its own call", rpc.Unavailable)
	c.send([]any{1, id, nil, 7})
	if got := await(t, "the call", call); got.body != "\x07" {
		t.Errorf("the last call: %q, %v", got.body, got.err)
	}
	c.wantEnd("the program")
	await(t, "the end", ended)
}

// A client that serves nothing may not send responses, and an unauthorized mesh.Serve gets an
// error.
func TestUnauthorizedClientCannotServe(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	c := l.connect()
	c.ask(1, "mesh.Serve", map[string]any{"services": []string{"cart"}}).wantCode(t, "taken", rpc.AlreadyExists)
	c.send([]any{1, 1, nil, nil})
	c.wantEnd("an answer to nothing")
}
