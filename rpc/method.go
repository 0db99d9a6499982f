package rpc

import (
	"context"
	"fmt"

	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Spec describes a method without its Go types: its name, its promises, and how its values are
// encoded. Specs are immutable.
type Spec struct {
	name       string
	serviceID  uint64 // see ServiceID
	idempotent bool
	inline     bool
	streams    bool
	unlimited  bool
	compress   Compression
	priority   Priority
	role       Role
	policy     CallPolicy
	request    codec
	reply      codec
}

// Name returns the method's name, such as "greeter.Hello".
func (s *Spec) Name() string { return s.name }

// Service returns the service of the method: what precedes the last dot of its name. The keys of a
// service belong to the members that serve it.
func (s *Spec) Service() string { return wire.ServiceOf(s.name) }

// ServiceID returns the id of the service. It is for packages that carry calls.
func (s *Spec) ServiceID() uint64 { return s.serviceID }

// ServiceID returns the number that identifies a service in gossip and on disks. See Spec.Service.
func ServiceID(service string) uint64 { return wire.ServiceID(service) }

// ServiceOf returns the service of a method, as Spec.Service does.
func ServiceOf(method string) string { return wire.ServiceOf(method) }

// Idempotent reports whether it is harmless to execute a call twice.
func (s *Spec) Idempotent() bool { return s.idempotent }

// Compression returns the method by which long requests and replies are compressed on the network.
func (s *Spec) Compression() Compression { return s.compress }

// Streams reports whether the method is a Stream. The Handler of a Stream receives a RawStream.
func (s *Spec) Streams() bool { return s.streams }

// Unlimited reports whether calls of the method are exempt from the limit of node.Admission.
func (s *Spec) Unlimited() bool { return s.unlimited }

// Inline reports whether the method's handlers never block.
func (s *Spec) Inline() bool { return s.inline }

// AppendRequest is EncodeRequest with the limit MaxBody.
func (s *Spec) AppendRequest(dst []byte, req any) ([]byte, error) {
	return s.EncodeRequest(dst, req, MaxBody)
}

// EncodeRequest appends the encoded request to dst. req is a pointer to the method's Req. The
// encoded request may have at most limit bytes; if limit is 0 or less, MaxBody applies. Errors are
// *Error: ResourceExhausted if the request is too long, and InvalidArgument if it nests deeper than
// MaxDepth or contains a value that cannot be sent. The message contains the path of that value's
// field.
func (s *Spec) EncodeRequest(dst []byte, req any, limit int) ([]byte, error) {
	return s.encodeRequest(dst, req, bounds(limit))
}

// DecodeRequest returns a new *Req. It is safe for untrusted bytes. If a value does not fit its
// field, the error names the field.
func (s *Spec) DecodeRequest(b []byte) (any, error) { return s.request.decode(b) }

// AppendReply is EncodeReply with the limit MaxBody.
func (s *Spec) AppendReply(dst []byte, reply any) ([]byte, error) {
	return s.EncodeReply(dst, reply, MaxBody)
}

// EncodeReply appends the encoded reply to dst, with the same rules as EncodeRequest. reply is a
// pointer to the method's Reply. Errors are *Error, with Internal in place of InvalidArgument.
func (s *Spec) EncodeReply(dst []byte, reply any, limit int) ([]byte, error) {
	out, err := s.encode(&s.reply, "reply", dst, reply, bounds(limit))
	if e, ok := err.(*Error); ok && e.Code == InvalidArgument {
		e.Code = Internal
	}
	return out, err
}

func (s *Spec) encodeRequest(dst []byte, req any, b pack.Bounds) ([]byte, error) {
	out, err := s.encode(&s.request, "request", dst, req, b)
	if e, ok := err.(*Error); ok {
		return dst, e.MarkNotExecuted(true)
	}
	return out, err
}

// encode encodes a request or a reply; role says which.
func (s *Spec) encode(c *codec, role string, dst []byte, v any, b pack.Bounds) ([]byte, error) {
	out, err := c.append(dst, v, b)
	if err != nil {
		e := AsError(err)
		return dst, Errorf(e.Code, "%s of %s: %s", role, s.name, e.Message).After(e.RetryAfter)
	}
	return out, nil
}

// DecodeReply returns a new *Reply. It is safe for untrusted bytes.
func (s *Spec) DecodeReply(b []byte) (any, error) { return s.reply.decode(b) }

// MethodOption is a property of a method, for NewMethod.
type MethodOption func(*Spec)

// Idempotent promises that it is harmless to execute a call twice, including all calls that its
// handler makes. Such a call may be sent again when its outcome is unknown.
func Idempotent() MethodOption { return func(s *Spec) { s.idempotent = true } }

// Inline promises that the method's handlers never block: not on a lock that others hold for long,
// not on a channel, a file, or another call. Inline handlers run on the goroutine that read the
// request, which saves a switch to another goroutine and back. Until the handler returns, nothing
// else is read from that connection. Its context is valid only until then.
func Inline() MethodOption { return func(s *Spec) { s.inline = true } }

// Unlimited exempts the method's calls from the limit of calls that a node serves at a time
// (node.Admission). It is for calls that only wait, such as long polls.
func Unlimited() MethodOption { return func(s *Spec) { s.unlimited = true } }

// Compression is a compression method for bodies. The numbers are sent over the network.
type Compression uint8

// The compression methods. S2 takes little time; Zstd makes bodies smallest.
const (
	NoCompression Compression = iota
	S2
	Zstd
)

// Compress turns on compression for requests and replies of 512 bytes or more, where it makes them
// smaller. It is off by default, because on a fast network it costs more time than it saves. A body
// that would expand to more than the receiver's limit is refused with ResourceExhausted. Messages
// of streams are not compressed.
func Compress(how Compression) MethodOption { return func(s *Spec) { s.compress = how } }

// Method is a typed method. Declare it once as a value, and use it for callers and handlers alike.
type Method[Req, Reply any] struct{ spec *Spec }

// NewMethod declares a method. Its name has 1 to 128 printable ASCII characters without spaces, by
// convention "service.Method". Names that begin with "mesh." are reserved for the mesh itself.
//
// NewMethod panics on a bad name. Methods are declared in package variables, so the mistake shows
// when the program starts. It also panics, with the path of the field, if values of Req or Reply
// cannot be sent. Those are types with funcs, channels, complex numbers, unsafe pointers, two
// fields of one name, or maps whose keys are pointers. docs/types.md lists the types that can be
// sent.
func NewMethod[Req, Reply any](name string, opts ...MethodOption) Method[Req, Reply] {
	s := &Spec{request: codecFor[Req](), reply: codecFor[Reply]()}
	s.init(name, opts)
	mustTravel[Req](name, "request")
	mustTravel[Reply](name, "reply")
	return Method[Req, Reply]{spec: s}
}

func (s *Spec) init(name string, opts []MethodOption) {
	if !wire.ValidName(name) {
		panic(fmt.Sprintf("rpc: bad method name %q: want 1 to 128 printable ASCII characters without spaces", name))
	}
	s.name, s.serviceID = name, wire.ServiceID(wire.ServiceOf(name))
	for _, o := range opts {
		o(s)
	}
}

// Untyped returns the spec of a method of which only the name is known. Its requests and replies
// are encoded bytes (*[]byte), as gateways handle them.
func Untyped(name string, opts ...MethodOption) (*Spec, error) {
	if !wire.ValidName(name) {
		return nil, Errorf(InvalidArgument, "bad method name %q: want 1 to 128 printable ASCII characters without spaces", name)
	}
	s := &Spec{request: rawCodec(), reply: rawCodec()}
	s.init(name, opts)
	return s, nil
}

// UntypedStream is Untyped for a stream.
func UntypedStream(name string, opts ...MethodOption) (*Spec, error) {
	s, err := Untyped(name, opts...)
	if err == nil {
		s.streams = true
	}
	return s, err
}

// Name returns the method's name.
func (m Method[Req, Reply]) Name() string { return m.spec.name }

// Spec returns the method's Spec.
func (m Method[Req, Reply]) Spec() *Spec { return m.spec }

// Handle serves the method: it registers fn with r, and fn then runs for each call that reaches r.
// Many calls run concurrently.
//
// fn's ctx ends with the caller's deadline or cancellation, or when the call is answered. It has
// none of the values of the caller's context.
//
// The handler owns req and everything that req points to, wherever the caller is. A []byte request
// is an exception: its bytes are valid only until the handler returns, so the handler must copy
// what it keeps.
//
// reply is encoded after fn has returned, and must not change until then. So fn must copy data that
// other goroutines change. A nil reply stands for the zero Reply. If fn returns an error, its code,
// message, detail and RetryAfter reach the caller. If fn panics, ends its goroutine
// (runtime.Goexit) or returns an error whose methods panic, the caller gets Internal.
//
// Handle panics if r already serves the name, or if fn is nil.
func (m Method[Req, Reply]) Handle(r Registrar, fn func(ctx context.Context, req *Req) (*Reply, error)) {
	if fn == nil {
		panic(fmt.Sprintf("rpc: the handler of %s is nil", m.spec.name))
	}
	err := r.Register(&Handler{Spec: m.spec, Serve: func(ctx context.Context, req any) (any, error) {
		reply, err := fn(ctx, req.(*Req))
		if err != nil {
			return nil, err
		}
		if reply == nil {
			reply = new(Reply)
		}
		return reply, nil
	}})
	if err != nil {
		panic(err)
	}
}

// Call sends req and waits for the reply. An option sets the destination: Key, Peer or Any (the
// default). A nil req stands for the zero Req. The caller may change req once Call has returned,
// even if it ended early. Errors are *Error.
func (m Method[Req, Reply]) Call(ctx context.Context, c Caller, req *Req, opts ...CallOption) (*Reply, error) {
	call := calls.Get().(*Call)
	defer call.release()
	call.Spec, call.Req = m.spec, orZero(req)
	if err := call.apply(opts); err != nil {
		return nil, err
	}
	if call.id != "" {
		return nil, refuse(InvalidArgument, "%s: an id is for Enqueue", m.spec.name)
	}
	if call.Dest.many() {
		return nil, refuse(InvalidArgument, "%s: Call has one destination; use Gather for rpc.%s", m.spec.name, call.Dest.Kind)
	}
	if err := c.Invoke(ctx, call); err != nil {
		return nil, AsError(err)
	}
	reply, err := replyOf[Reply](call)
	if err != nil || call.Into == nil {
		return reply, err
	}
	return intoMemory(reply, call.Into), nil
}

// intoMemory copies a []byte reply into the caller's memory unless it is already there. Only some
// kinds of calls write the reply there directly.
func intoMemory[Reply any](reply *Reply, into *[]byte) *Reply {
	b, raw := any(reply).(*[]byte)
	if !raw || b == into {
		return reply
	}
	*into = append((*into)[:0], *b...)
	return any(into).(*Reply)
}

// orZero returns p, or a pointer to a zero value if p is nil. A remote handler would get the same.
func orZero[T any](p *T) *T {
	if p == nil {
		return new(T)
	}
	return p
}

// replyOf returns the reply of a successful call. An interceptor may have stored a value of any
// type there. No value at all stands for the zero Reply.
func replyOf[Reply any](call *Call) (*Reply, error) {
	reply, ok := call.Reply.(*Reply)
	if !ok && call.Reply != nil {
		return nil, Errorf(Internal, "%s: a reply of %T, not %T", call.Spec.name, call.Reply, reply)
	}
	return orZero(reply), nil
}

// Send makes a one-way call. It returns once the request is on its way, and does not learn whether
// the request was executed. An error means that it was not sent. The node that drops a one-way call
// counts and logs it.
func (m Method[Req, Reply]) Send(ctx context.Context, c Caller, req *Req, opts ...CallOption) error {
	call := Call{Spec: m.spec, Req: orZero(req), OneWay: true}
	if err := call.apply(opts); err != nil {
		return err
	}
	if call.Dest.many() {
		return refuse(InvalidArgument, "%s: Send has one destination, not rpc.%s", m.spec.name, call.Dest.Kind)
	}
	if err := c.Invoke(ctx, &call); err != nil {
		return AsError(err)
	}
	return nil
}

// Result is one node's answer in a Gather.
type Result[Reply any] struct {
	Peer  string
	Reply *Reply // nil if Err is not
	Err   error  // an *Error
}

// Gather sends req to several nodes at once and waits for all answers. An option sets the
// destination: All (the default) or Owners. The results are in the order of the nodes' names or,
// for Owners, in the order of the owners with the primary first. A failed call has its error in
// Result.Err. Gather itself returns an error only if it could make no call at all.
//
// Of many nodes, it asks 64 at once, and each further one when another has answered, or after 2 ms.
func (m Method[Req, Reply]) Gather(ctx context.Context, c Caller, req *Req, opts ...CallOption) ([]Result[Reply], error) {
	call := Call{Spec: m.spec, Req: orZero(req), Dest: Dest{Kind: ToAll}}
	if err := call.apply(opts); err != nil {
		return nil, err
	}
	switch d := &call.Dest; {
	case !d.many():
		return nil, refuse(InvalidArgument, "%s: Gather goes to rpc.All or rpc.Owners; use Call for rpc.%s", m.spec.name, d.Kind)
	case d.Kind == ToOwners && d.N < 1:
		return nil, refuse(InvalidArgument, "%s: %d owners asked for; want 1 or more", m.spec.name, d.N)
	}
	call.Dest.Service = ServiceOf(m.Name())
	peers, err := c.Targets(ctx, call.Dest)
	if err != nil { // a question to other nodes may have failed, but no call was sent
		return nil, AsError(err).MarkNotExecuted(true)
	}
	results := make([]Result[Reply], len(peers))
	scatter(ctx, c, &call, peers, func(i int, one *Call, err error) {
		results[i].Peer = peers[i]
		if err == nil {
			results[i].Reply, err = replyOf[Reply](one)
		}
		if err != nil {
			results[i].Err = AsError(err)
		}
	})
	return results, nil
}
