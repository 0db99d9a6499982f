package gateway

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/chunks"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

const (
	maxOperations = 1024    // per socket
	callOverhead  = 4 << 10 // bytes of quota, so that calls without a request are limited too
)

type callLine struct {
	Method  string            `json:"method"`
	Key     *string           `json:"key"`
	Request json.RawMessage   `json:"request"`
	Stream  bool              `json:"stream"`
	Params  map[string]string `json:"params"`
}

type subscribeLine struct {
	Kind     string          `json:"kind"`
	Key      string          `json:"key"`
	After    string          `json:"after"`
	Presence json.RawMessage `json:"presence"`
}

// lane identifies the calls of a socket that run in order. It is zero for other operations.
type lane struct{ kind, key string }

// operation is a call or a subscription of a socket.
//
// Invariant: socket.ops holds it until its last line is queued or the client cancels it. Nothing is sent for it
// afterwards, so the client may reuse its id at once.
type operation struct {
	id     uint64
	ctx    context.Context
	cancel context.CancelFunc
	held   charges

	isCall bool
	lane   lane
	turn   chan struct{} // closed when it becomes the first of its lane; nil if it always was
	extra  string        // further members of its last line

	presence *entityrpc.Presence
	reopen   func() // resubscribes with the current claims; guarded by socket.mu
}

// line returns {"id":ID,"name":value} with further members.
func (op *operation) line(name string, value []byte, extra string) []byte {
	b := strconv.AppendUint(append(make([]byte, 0, len(value)+len(extra)+40), `{"id":`...), op.id, 10)
	b = append(append(append(b, `,"`...), name...), `":`...)
	return append(append(append(b, bytes.TrimSuffix(value, []byte("\n"))...), extra...), "}\n"...)
}

// start begins an operation without blocking. Its error closes the socket; those of the operation do not.
func (s *socket) start(line *clientLine, size int) error {
	op := &operation{id: line.ID, isCall: line.Call != nil}
	op.ctx, op.cancel = context.WithCancel(s.ctx)
	s.mu.Lock()
	if s.ops[op.id] != nil {
		s.mu.Unlock()
		return badRequest(fmt.Sprintf("the id %d is in use; give each open operation its own", op.id))
	}
	s.ops[op.id] = op
	if s.running++; op.isCall {
		s.calls++
	}
	full := s.running > maxOperations
	s.mu.Unlock()
	var err error
	switch {
	case s.g.ctx.Err() != nil:
		err = errLeaving()
	case full:
		err = retryLater(http.StatusTooManyRequests, "this socket has as many open operations as it may; try again")
	case op.isCall:
		err = s.startCall(op, line.Call, size)
	default:
		err = s.startSubscription(op, line.Subscribe)
	}
	if err != nil {
		s.end(op, nil, err)
	}
	return nil
}

// run ends op with the result of f, even if an interceptor panics.
func (s *socket) run(op *operation, f func() ([]byte, error)) {
	var reply []byte
	var err error // GuardTo would turn the gateway's own errors into Internal
	dispatch.GuardTo(func() (any, error) {
		reply, err = f()
		return nil, nil
	}, func(_ any, panicked error) { s.end(op, reply, cmp.Or(panicked, err)) })
}

// end sends the last line of an operation, and frees its resources.
func (s *socket) end(op *operation, reply []byte, err error) {
	var last []byte
	switch {
	case op.ctx.Err() != nil:
	case err != nil:
		last = s.errorLine(op, err, op.extra)
	default:
		s.g.stats.socketAnswers.Add(http.StatusOK)
		if text, _ := formatJSON.decode(reply); len(reply) > 0 {
			last = op.line("reply", text, op.extra)
		} else {
			last = op.line("reply", []byte(`null,"absent":true`), op.extra)
		}
	}
	op.held.release()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retireLocked(op, last)
	s.leaveLaneLocked(op)
	if s.running--; op.isCall {
		s.calls--
	}
}

func (s *socket) errorLine(op *operation, err error, extra string) []byte {
	switch err.(type) {
	case *httpError, *callError:
	default:
		err = &callError{rpc.AsError(err)}
	}
	err, h := s.g.explainUnserved(err), http.Header{}
	s.g.stats.socketAnswers.Add(problemOf(h, err).Status)
	if after := h.Get("Retry-After"); after != "" {
		extra += `,"retry_after":` + after
	}
	return op.line("error", marshal(s.who.Load().problem(err)), extra)
}

// retireLocked cancels op and frees its id. last may be nil.
func (s *socket) retireLocked(op *operation, last []byte) {
	op.cancel()
	if s.ops[op.id] != op { // it is already retired, and its id may be in use again
		return
	}
	delete(s.ops, op.id)
	if last != nil {
		s.sendLocked(last)
	}
}

// update cancels an operation, or changes its presence value. It ignores one that has ended.
func (s *socket) update(line *clientLine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	op := s.ops[line.ID]
	switch {
	case op == nil:
	case line.Cancel:
		s.retireLocked(op, nil)
		s.drained.Broadcast()
	case !op.isCall:
		if err := op.setPresence(line.Presence); err != nil {
			s.retireLocked(op, s.errorLine(op, err, ""))
			s.drained.Broadcast()
		}
	}
}

func (op *operation) setPresence(text []byte) error {
	value, err := formatJSON.encode(text)
	if err != nil {
		return err
	} else if op.presence == nil {
		return badRequest("this subscription has no presence; open it with a value, or with null")
	}
	return op.presence.Set(value)
}

func (s *socket) startCall(op *operation, line *callLine, size int) error {
	c := s.who.Load()
	if limit := s.g.maxRequest(c); len(line.Request) > limit {
		return errTooLong(limit)
	}
	h, q := line.asHTTP()
	params, err := paramsOf(h, q, c.isUser())
	if err != nil {
		return err
	} else if params.message {
		return badRequest("a socket does not carry messages; send them to /v1/call")
	}
	spec, err := params.spec(line.Method, false)
	if err != nil {
		return err
	} else if err := s.g.admit(c, line.Method, params.dest.Key); err != nil {
		return err
	}
	if err := op.held.add(s.g.bodies.reserve(c, int64(size+callOverhead))); err != nil {
		return err
	}
	if params.dest.Kind == rpc.ToKey {
		s.joinLane(op, lane{wire.ServiceOf(line.Method), params.dest.Key})
	}
	s.workers.Submit(func() { s.run(op, func() ([]byte, error) { return s.call(op, line, params, spec, h) }) })
	return nil
}

// asHTTP returns the headers and the query of the same call over HTTP.
func (line *callLine) asHTTP() (h http.Header, q url.Values) {
	h, q = http.Header{}, url.Values{}
	for name, value := range line.Params {
		switch {
		case name == "idempotency-key", name == "traceparent", name == "tracestate", name == "baggage":
			h.Set(name, value)
		case strings.HasPrefix(name, "meta-"):
			h.Set(metaPrefix+name[len("meta-"):], url.PathEscape(value))
		default:
			q.Set(name, value)
		}
	}
	if line.Key != nil {
		q.Set("key", *line.Key)
	}
	return h, q
}

func (s *socket) call(op *operation, line *callLine, params *callParams, spec *rpc.Spec, h http.Header) ([]byte, error) {
	req, err := formatJSON.encode(line.Request)
	if err != nil {
		return nil, err
	}
	key, err := idempotencyKey(h)
	if err != nil {
		return nil, err
	}
	if err := s.awaitTurn(op, line.Method); err != nil {
		return nil, err
	}
	c := s.who.Load()
	call, err := s.g.prepare(op.ctx, c.Identity, params, spec, req, key)
	if err != nil {
		return nil, err
	}
	if !line.Stream {
		err = s.g.invoke(op.ctx, call)
	} else if err = op.held.add(s.g.streams.reserve(c, 1)); err == nil {
		err = chunks.Caller{Caller: s.g.node, Sinks: sinksOf(s.g.node), Each: func(chunk []byte) error {
			text, _ := formatJSON.decode(chunk)
			return s.sendPaced(op, op.line("chunk", text, ""))
		}}.Invoke(op.ctx, call)
	}
	if now := s.g.storeTime(call, params.callID); now != "" {
		op.extra += `,"store_time":` + now
	}
	return replyOf(call), err
}

func (s *socket) joinLane(op *operation, l lane) {
	s.mu.Lock()
	defer s.mu.Unlock()
	op.lane, s.lanes[l] = l, append(s.lanes[l], op)
	if len(s.lanes[l]) > 1 {
		op.turn = make(chan struct{})
	}
}

func (s *socket) leaveLaneLocked(op *operation) {
	queue := s.lanes[op.lane]
	switch i := slices.Index(queue, op); {
	case i < 0:
	case len(queue) == 1:
		delete(s.lanes, op.lane)
	default:
		queue = slices.Delete(queue, i, i+1)
		s.lanes[op.lane] = queue
		if i == 0 {
			close(queue[0].turn)
		}
	}
}

// awaitTurn waits for the earlier methods of the lane. Queries join it too, and leave it here, because the
// reader must not wait for the catalog.
func (s *socket) awaitTurn(op *operation, method string) error {
	kind := catalogOf(s.g.node).KindOf(op.ctx, method)
	if m, _ := kind.Find(method); m.Query || kind != nil && kind.Workflow && (method == kind.Name+".Result" || method == kind.Name+".Status") {
		op.extra = `,"query":true`
		s.mu.Lock()
		defer s.mu.Unlock()
		s.leaveLaneLocked(op)
	} else if op.turn != nil {
		select {
		case <-op.turn:
		case <-op.ctx.Done():
		}
		if s.g.ctx.Err() != nil {
			return errLeaving()
		}
	}
	return op.ctx.Err()
}

func (s *socket) startSubscription(op *operation, line *subscribeLine) error {
	c, kind, key := s.who.Load(), line.Kind, line.Key // the line may be large, so it is not retained
	if err := checkEntity(kind, key); err != nil {
		return err
	} else if err := s.g.admit(c, kind+".WatchEvents", key); err != nil {
		return err
	}
	after, err := entityrpc.ParseCursor(line.After)
	if err != nil {
		return err
	}
	if line.Presence != nil {
		op.presence = entityrpc.NewPresence(nil)
		if err := op.setPresence(line.Presence); err != nil {
			return err
		}
	}
	if err := op.held.add(s.g.streams.reserve(c, 1)); err != nil {
		return err
	}
	go s.run(op, func() ([]byte, error) { return nil, s.follow(op, kind, key, after) })
	return nil
}

// follow relays a subscription until it fails. After op.reopen it resumes with the socket's new claims.
func (s *socket) follow(op *operation, kind, key string, after *entityrpc.Cursor) error {
	watch, err := entityrpc.Of(kind).Watch, s.g.requireKind(op.ctx, s.who.Load(), kind)
	for opened := false; err == nil; {
		ctx, reopen := context.WithCancel(op.ctx)
		s.mu.Lock()
		op.reopen = reopen
		s.mu.Unlock()
		var e *entityrpc.Event
		for e, err = range entityrpc.Subscribe(ctx, s.g.node, watch, key, after, op.presence, rpc.OnBehalf(s.who.Load().Identity)) {
			if err != nil || ctx.Err() != nil {
				break
			} else if e.Type != entityrpc.TypeOpen || !opened {
				opened, after = true, new(e.Cursor)
				_ = s.sendPaced(op, op.line("notice", marshal(newSubscriptionMessage(e)), "")) // it fails only with ctx
			}
		}
		if ctx.Err() != nil {
			err = op.ctx.Err()
		} else if err == nil {
			err = errLeaving()
		}
		reopen()
	}
	return err
}
