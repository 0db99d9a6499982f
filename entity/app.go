package entity

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/entities/appproto"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Internal is for the daemon, which serves kinds through apps in other languages. It is not part of
// the API.
func (h *Host) Internal() appproto.Host { return (*appHost)(h) }

type appHost Host

// appKind serves a kind through an app. The app is stateless, and its response holds all effects. So
// a run that fails has changed nothing, even in memory, and can be repeated.
type appKind struct {
	*registry
	app    appproto.App
	faults map[appproto.Cause]*atomic.Uint64
}

const (
	// appInterruptAfter lets most streamed replies finish before a handoff, within a drain timeout.
	appInterruptAfter = 15 * time.Second
	// appPoll is how often a call checks whether its app runs again.
	appPoll = 20 * time.Millisecond
)

// Serve implements appproto.Host.
func (a *appHost) Serve(declared appproto.Kind, app appproto.App) error {
	if err := entityrpc.CheckKind(declared.Name); err != nil {
		return err
	}
	h, options := (*Host)(a), &declaration{expire: declared.Expire, methods: declared.Methods}
	durable := !declared.Memory
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.all[declared.Name]; r != nil && r.app != nil {
		if r.durable != durable {
			return errStorageChanged(r.name, r.durable)
		}
		r.declared.Store(options)
		return nil
	} else if r != nil {
		return fmt.Errorf("the kind %s has Go handlers", declared.Name)
	}
	if durable && h.store == nil {
		storage := extension.Of(h.node).Storage
		if err := storage.DeclareStorage(declared.Name, true); err != nil {
			return err
		}
		return errors.New(storage.Refusal(declared.Name))
	}
	k := newKind(declared.Name, func() any { return newDocument([]byte("null"), 0) })
	k.durable, k.interruptAfter, k.check = durable, appInterruptAfter, new(false)
	k.hasMarshaller = func() bool { return false }
	if k.durable {
		k.idle = DefaultIdle
	}
	r := h.newRegistry(k)
	r.declared.Store(options)
	r.app = &appKind{r, app, map[appproto.Cause]*atomic.Uint64{appproto.Invalid: {}, appproto.Timeout: {}, appproto.Crash: {}}}
	return h.addLocked(r, func() error { return extension.Of(h.node).HandleService(k.name, r.app.handler) })
}

func errStorageChanged(kind string, wasDurable bool) error {
	const advice = "undo the change, or stop all nodes and start them again"
	if wasDurable {
		return fmt.Errorf(`%s is durable on this node, but the app now declares storage "memory"; %s, with %[1]s:memory if --entity names it`, kind, advice)
	}
	return fmt.Errorf("%s is in memory on this node, but the app now declares it durable; %s, which discards its state", kind, advice)
}

// handler returns the handler of a method.
func (a *appKind) handler(spec *rpc.Spec) *rpc.Handler {
	// Admission control would mistake slow methods for overload.
	rpcstate.OfSpec(spec).Unlimited = a.timeoutOf(spec.Name()) > node.DefaultCallTimeout
	if !a.durable {
		return &rpc.Handler{Spec: spec, Mailbox: true, Serve: a.serveInMemory}
	}
	return a.durableHandler(&durableMethod{
		spec: spec, zeroReply: func() any { return new([]byte) },
		run: func(c *Context, state, req any) (any, error) { return a.run(c, state.(*document), *req.(*[]byte)) },
	})
}

func (a *appKind) timeoutOf(method string) time.Duration {
	m, _ := new(a.describe()).Find(method)
	return m.Timeout
}

func (a *appKind) serveInMemory(ctx context.Context, req any) (any, error) {
	queued := queuedOf(ctx)
	c, err := a.begin(ctx, queued)
	if c == nil || err != nil {
		return new([]byte), err
	}
	e := c.entity
	existed := e.state != nil || e.raw != nil
	if err := c.prepare(queued); err != nil {
		return nil, err
	}
	before := e.state.(*document)
	after := *before
	reply, err := a.run(c, &after, *req.(*[]byte))
	if err = c.closeChunks(err); err != nil {
		c.effects, c.forget, after = nil, false, *before
		if rpcstate.OfInfo(c.info).Refused() || dispatch.IsTransient(rpc.AsError(err).Code) {
			c.timer = nil // it stays pending, and fires again
		}
	}
	written := !bytes.Equal(after, *before) || c.effects.publishes() || !existed && c.effects.setsTimer()
	if expire := a.expiry(); expire > 0 && written {
		c.expireIn(expire)
	}
	if e.state = &after; !existed && !written {
		e.state = nil // as with a store, reading does not create an entity
	}
	c.apply(err == nil)
	return reply, err
}

// run calls the app, and applies its response to c and state. On failure, the caller discards both.
func (a *appKind) run(c *Context, state *document, request []byte) (reply *[]byte, err error) {
	req := &appproto.Request{Method: c.info.Method, Key: c.Key(), State: state.json(), Schema: state.schema(), Chunk: c.sendChunk}
	if err := appproto.CheckMethod(a.name, req.Method[len(a.name)+1:]); err != nil {
		return nil, rpc.Errorf(rpc.Unimplemented, "%v", err)
	}
	if !utf8.ValidString(req.Key) {
		return nil, rpc.Errorf(rpc.InvalidArgument, "the key %.128q is not UTF-8, so the app that serves %s cannot receive it", req.Key, a.name)
	}
	if req.Request, err = jsonpack.ToJSON(request); err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%s takes JSON or msgpack: %v", req.Method, err)
	}
	// The node cannot hold back the app's own calls, so the app sees only committed states.
	if req.Version, err = c.Version(); err != nil {
		return nil, err
	}
	req.CallID = c.CallID()
	resp, err := a.invoke(c, req)
	if err == nil {
		err = a.apply(c, state, resp)
	}
	if fault, ok := errors.AsType[*appproto.Fault](err); ok {
		return nil, a.report(req, fault)
	} else if err != nil {
		return nil, err
	}
	return &resp.Reply, nil
}

// invoke calls the app. While the app restarts, the call waits, until another node owns its key.
func (a *appKind) invoke(c *Context, req *appproto.Request) (*appproto.Response, error) {
	n, timeout := a.host.node, time.Until(deadlineOf(c))
	timeout -= min(timeout/20, 100*time.Millisecond) // in time to tell the caller why
	if own := a.timeoutOf(req.Method); own > 0 {
		timeout = min(timeout, own)
	}
	ctx, cancel := context.WithTimeout(c.Context, timeout)
	defer cancel()
	for {
		resp, err := a.app.Invoke(ctx, req)
		down, canceled := err == appproto.ErrRetry, err != nil && c.Err() == context.Canceled
		switch {
		case err == nil:
			return resp, nil
		case c.chunks.Used() && down:
			return nil, c.errAborted("the app exited or closed the connection")
		case c.chunks.Used() && canceled:
			return nil, c.errAborted("the key moved or the caller disconnected")
		case down && n.TableOf(a.name).Owner(c.info.Partition) == n.Name() && pause.For(ctx, appPoll):
			continue
		case down || canceled:
			if c.durable == nil || !c.durable.mayBeApplied() || c.durable.runs == 1 {
				c.info.SetRefused()
			}
			return nil, rpc.Errorf(rpc.Unavailable, "the app that serves %s on node %s is not running", a.name, n.Name())
		case ctx.Err() != nil:
			return nil, &appproto.Fault{Cause: appproto.Timeout, Message: fmt.Sprintf("no response within %v", timeout.Round(10*time.Millisecond))}
		}
		return nil, err
	}
}

// report counts and logs a fault of the app, and returns the caller's error.
func (a *appKind) report(req *appproto.Request, fault *appproto.Fault) error {
	a.faults[fault.Cause].Add(1)
	a.log.Error().Str("method", req.Method).Str("key", req.Key[:min(len(req.Key), 128)]).Str("cause", string(fault.Cause)).Str("error", fault.Message).
		Msg("the app failed an entity call; nothing was committed")
	switch fault.Cause {
	case appproto.Timeout:
		return rpc.Errorf(rpc.DeadlineExceeded, "the app timed out in %s for key %.128q: %s", req.Method, req.Key, fault.Message)
	case appproto.Crash:
		return rpc.Errorf(rpc.Internal, "the app crashes in %s for key %.128q: %s", req.Method, req.Key, fault.Message)
	}
	return rpc.Errorf(rpc.Internal, "invalid response of the app to %s for key %.128q: %s", req.Method, req.Key, fault.Message)
}

// apply turns a response into effects. Its error is an *appproto.Fault.
func (a *appKind) apply(c *Context, state *document, resp *appproto.Response) error {
	if limit := extension.Of(a.host.node).MaxBody; len(resp.Reply) > limit {
		return appproto.Invalidf("reply", "%d bytes; want at most %d", len(resp.Reply), limit)
	}
	for _, name := range resp.CancelTimers {
		c.CancelTimer(name)
	}
	for i := range resp.Timers {
		if member, err := a.setTimer(c, &resp.Timers[i]); err != nil {
			return invalid("timers", i, member, err)
		}
	}
	for i := range resp.Send {
		if member, err := a.send(c, &resp.Send[i]); err != nil {
			return invalid("send", i, member, err)
		}
	}
	for i, event := range resp.Publish {
		if err := c.publish(event); err != nil {
			return invalid("publish", i, "", err)
		}
	}
	if c.forget = resp.Delete; resp.State != nil {
		*state = *newDocument(resp.State, cmp.Or(resp.Schema, state.schema(), 1))
	}
	return nil
}

func invalid(array string, index int, member string, err error) error {
	return appproto.Invalidf(strings.TrimSuffix(fmt.Sprintf("%s[%d].%s", array, index, member), "."), "%s", rpc.AsError(err).Message)
}

// setTimer sets a timer, or returns an error and the name of the invalid field, if any.
func (a *appKind) setTimer(c *Context, t *appproto.Timer) (member string, err error) {
	when := In(t.Duration)
	switch t.When {
	case "every":
		when = Every(t.Duration)
	case "at":
		when = At(t.At)
	case "cron":
		if err := Cron("", t.Zone).err; err != nil {
			return "zone", err
		}
		when = Cron(t.Cron, t.Zone)
	}
	method := a.name + "." + strings.TrimPrefix(t.Method, a.name+".")
	if when = when.resolve(a.wall()); when.err != nil {
		return t.When, when.err
	}
	if err := checkTimerName(t.Name); err != nil {
		return "name", err
	}
	if err := a.checkMethod(c, method); err != nil {
		return "method", err
	}
	if limit := extension.Of(a.host.node).MaxBody; len(t.Request) > limit {
		return "request", fmt.Errorf("%d bytes; want at most %d", len(t.Request), limit)
	}
	c.changeTimer(timerChange{name: t.Name, method: method, body: t.Request, when: when})
	return "", nil
}

// send adds a message to the outbox, or returns an error and the name of the invalid field, if any.
// The message has the same caller name and role as the app's own calls.
func (a *appKind) send(c *Context, m *appproto.Message) (member string, err error) {
	n, service := a.host.node, wire.ServiceOf(m.Method)
	a.host.mu.Lock()
	target := a.host.all[service]
	a.host.mu.Unlock()
	switch {
	case !strings.Contains(m.Method, ".") || entityrpc.CheckKind(service) != nil:
		err = fmt.Errorf(`%.128q; want a service and its method, such as "stock.Reserve"`, m.Method)
	case target != nil && target.app != nil:
		err = target.app.checkMethod(c, m.Method)
	case n.TableOf(service).Len() == 0:
		err = fmt.Errorf("no member serves %.128q, the service of %.128q", service, m.Method)
	default:
		if k := extension.Of(n).Kinds.KindOf(c, m.Method); k != nil && len(k.Methods) > 0 {
			if _, ok := k.Find(m.Method); !ok {
				err = fmt.Errorf("the kind %s has no method %.128q", service, m.Method[len(service)+1:])
			}
		}
	}
	if err != nil {
		return "method", err
	}
	call := sentMessage{rpcstate.Message{Method: m.Method, Key: m.Key, Body: m.Request}, &rpc.Identity{Name: dispatch.AppPrefix + n.Name(), Role: rpc.RoleCall}}
	if denied := extension.Of(n).Policy.Check(*call.For, m.Method, m.Key); denied != nil {
		return "", denied
	}
	if m.After > 0 {
		if !a.durable {
			return "after", errors.New("an in-memory kind cannot delay a message; set a timer that sends it, or make the kind durable")
		}
		call.Delay = m.After
	}
	if !a.durable && len(m.Request) > maxOneWay {
		return "request", fmt.Errorf("%d bytes; want at most %d from an in-memory kind", len(m.Request), maxOneWay)
	}
	_, err = outbox{c}.SendMessage(call.Message, call.For)
	return "", err
}

// maxOneWay is a size in bytes that the request of a one-way call may always have.
const maxOneWay = 64 << 10

// checkMethod returns an error if the kind cannot have the method, or has announced others only.
func (a *appKind) checkMethod(ctx context.Context, method string) error {
	name := method[len(a.name)+1:]
	if err := appproto.CheckMethod(a.name, name); err != nil {
		return err
	}
	known := func() bool {
		k := a.describe()
		_, ok := k.Find(method)
		return ok || len(k.Methods) == 0
	}
	if !known() {
		if a.app.Refresh(ctx); !known() { // the app may just have been redeployed
			return fmt.Errorf("the kind %s has no method %q", a.name, name)
		}
	}
	return nil
}
