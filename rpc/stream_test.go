package rpc

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
)

// scripted is a RawStream that receives the given messages, and then fails with last.
type scripted struct {
	in     [][]byte
	last   error
	refuse error // of Send and CloseSend
	sent   []string
	closed bool
}

func (s *scripted) Send(msg []byte) error {
	if s.refuse == nil {
		s.sent = append(s.sent, string(msg))
	}
	return s.refuse
}

func (s *scripted) Recv() ([]byte, error) {
	if len(s.in) == 0 {
		return nil, s.last
	}
	msg := s.in[0]
	s.in = s.in[1:]
	return msg, nil
}

func (s *scripted) CloseSend() error { return s.refuse }
func (s *scripted) Close()           { s.closed = true }

// narrow is a scripted stream whose peer accepts only short messages.
type narrow struct{ scripted }

func (n *narrow) MaxMessage() int { return 8 }

// opener opens streams that are given.
type opener struct {
	raw RawStream
	err error
}

func (opener) Targets(context.Context, Dest) ([]string, error) { return nil, nil }

func (o opener) Invoke(_ context.Context, call *Call) error {
	call.Stream = o.raw
	setPeer(call, "b")
	return o.err
}

var numbers = NewStream[any, int]("test.Numbers")

// open opens numbers over raw.
func open(t *testing.T, raw RawStream) *ClientStream[any, int] {
	t.Helper()
	var by string
	s, err := numbers.Open(t.Context(), opener{raw: raw}, AnsweredBy(&by))
	if err != nil || by != "b" {
		t.Fatalf("%v by %s", err, by)
	}
	return s
}

// A stream that cannot be opened says why, and whether anybody may have served it.
func TestStreamOpenErrors(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		caller Caller
		opt    CallOption
		code   Code
	}{
		"timeout":   {opener{}, Timeout(-1), InvalidArgument},
		"many":      {opener{}, Owners("k", 2), InvalidArgument},
		"refused":   {opener{err: Unavailable}, Key("k"), Unavailable},
		"cancelled": {opener{err: context.Canceled}, Key("k"), Canceled},
	} {
		s, err := numbers.Open(t.Context(), c.caller, c.opt)
		if e := wantCode(t, err, c.code); s != nil || NotExecuted(e) != (c.code == InvalidArgument) {
			t.Errorf("%s: %v, %v", name, s, err)
		}
	}
}

// Messages arrive as values until the other side closes the stream, with or without an error.
func TestStreamReceives(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		raw  scripted
		want []int
		code Code // of the pair behind the messages; OK: there is none
	}{
		{"all", scripted{in: [][]byte{{1}, {2}}, last: io.EOF}, []int{1, 2}, OK},
		{"an error at the end", scripted{in: [][]byte{{1}}, last: Errorf(NotFound, "x")}, []int{1}, NotFound},
		{"the connection broke", scripted{last: io.ErrUnexpectedEOF}, nil, Internal},
		{"no number", scripted{in: [][]byte{{1}, []byte("\xa1x"), {3}}, last: io.EOF}, []int{1}, InvalidArgument},
	} {
		s := open(t, &c.raw)
		var got []int
		code := OK
		for n, err := range s.All() {
			if code = CodeOf(err); err == nil {
				got = append(got, *n)
			}
		}
		if len(got) != len(c.want) || code != c.code {
			t.Errorf("%s: %v and then %v, want %v and %v", c.name, got, code, c.want, c.code)
		}
	}
	raw := &scripted{in: [][]byte{{1}, {2}}}
	for range open(t, raw).All() {
		break
	}
	if len(raw.in) != 1 {
		t.Errorf("a loop that ends early leaves %d messages, want 1", len(raw.in))
	}
}

// A message that cannot be sent does not reach the other side, and its error has a code.
func TestStreamSends(t *testing.T) {
	t.Parallel()
	send := func(s *ClientStream[any, int], v any) error { return s.Send(&v) }
	raw := &narrow{}
	s := open(t, raw)
	if err := send(s, 7); err != nil || len(raw.sent) != 1 || raw.sent[0] != "\x07" {
		t.Errorf("%v, sent %q", err, raw.sent)
	}
	if err := send(s, strings.Repeat("x", 1000)); CodeOf(err) != ResourceExhausted {
		t.Errorf("a message that is too long: %v", err)
	}
	if err := send(s, make(chan int)); CodeOf(err) != InvalidArgument || !strings.Contains(err.Error(), "message of test.Numbers") {
		t.Errorf("a channel: %v", err)
	}
	if len(raw.sent) != 1 {
		t.Errorf("sent %q", raw.sent)
	}
	raw.refuse = io.EOF // the other side has closed the stream
	if err := send(s, 7); err != io.EOF {
		t.Errorf("after the end: %v", err)
	}
	raw.refuse = errors.New("broken")
	if err := s.CloseSend(); CodeOf(err) != Internal {
		t.Errorf("CloseSend: %v", err)
	}
	if s.Close(); !raw.closed {
		t.Error("Close does not release the stream")
	}
}

// A handler sees the stream from the other side. A name has one handler.
func TestStreamHandle(t *testing.T) {
	t.Parallel()
	m := &mesh{}
	sum := func(_ context.Context, s *ServerStream[any, int]) error {
		first, err := s.Recv()
		if err != nil {
			return err
		}
		n := len((*first).(string))
		return s.Send(&n)
	}
	numbers.Handle(m, sum)
	h := m.handlers[numbers.Spec().Name()]
	raw := &scripted{in: [][]byte{[]byte("\xa3abc")}}
	if reply, err := h.Serve(t.Context(), raw); reply != nil || err != nil || len(raw.sent) != 1 || raw.sent[0] != "\x03" {
		t.Errorf("%v, %v, sent %q", reply, err, raw.sent)
	}
	if h.Spec != numbers.Spec() || !h.Spec.stream {
		t.Error("the spec is not that of the stream")
	}
	if panicOf(t, func() { numbers.Handle(m, sum) }) == nil {
		t.Error("a second handler is accepted")
	}
}
