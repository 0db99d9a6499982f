// Package relay sends a call that has met a durable state of a newer schema to a reader: a member that knows
// that schema. The reader serves it like a keyed call, whatever its table says. It borrows the entity from its
// owner (package loan), which keeps the owner's cache and subscribers current.
//
// Invariant: a reader never relays the call again. Any member is a safe choice, because the store checks the
// entity's version and the call's id.
package relay

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/entities/mailbox"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

var (
	relayMethod   = rpc.NewMethod[Request, Reply]("mesh.Relay", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
	schemasMethod = rpc.NewMethod[struct{}, Schemas]("mesh.Schemas", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
)

// Schemas holds schema versions by kind.
type Schemas map[string]uint32

// Request is a call as its owner has received it.
type Request struct {
	Method   string            `msgpack:"m"`
	Key      string            `msgpack:"k"`
	Body     []byte            `msgpack:"b"`
	Metadata map[string]string `msgpack:"u"` // with the call's id or receipt
	Caller   rpc.Identity      `msgpack:"c"`
	Peer     string            `msgpack:"p"`
}

// Reply is the outcome of a call at a reader.
type Reply struct {
	Answer   forward.Answer `msgpack:"a"`
	Consumed bool           `msgpack:"c"` // see outbound.Consumed
}

// The errors after which another reader may get the call.
var (
	ErrRefused = errors.New("the member has not executed the call")
	ErrLost    = errors.New("the member that can read the state has failed during the call")
)

// Service relays the calls of one node, and serves those of the others. It is safe for concurrent use.
type Service struct {
	node *node.Node

	mu     sync.Mutex
	survey *survey // the latest one, or nil
	queues map[store.EntityID]*queue
}

// Serve registers a reader's methods with n. schemas returns those of the durable kinds that n can serve.
func Serve(n *node.Node, schemas func() Schemas) *Service {
	s := &Service{node: n, queues: map[store.EntityID]*queue{}}
	schemasMethod.Handle(n, func(context.Context, *struct{}) (*Schemas, error) { return new(schemas()), nil })
	relayMethod.Handle(n, s.serve)
	return s
}

func (s *Service) serve(ctx context.Context, req *Request) (*Reply, error) {
	if info, _ := rpc.InfoFrom(ctx); !info.Caller.Member || info.Caller.Name != info.Peer { // the request names its own caller
		return nil, rpc.Errorf(rpc.PermissionDenied, "%s is for nodes", info.Method)
	}
	spec, err := dispatch.Untyped(req.Method)
	if err != nil {
		return nil, err
	}
	call := &rpc.Call{
		Spec: spec, Req: &req.Body, Metadata: req.Metadata, For: &req.Caller, Timeout: time.Until(mailbox.Deadline(ctx)),
		Dest: rpc.Dest{Kind: rpc.ToPeer, Peer: s.node.Name(), Key: req.Key},
	}
	outbound.Relay(call, req.Peer)
	answer := forward.Invoke(ctx, s.node, call)
	return &Reply{answer, outbound.Consumed(call)}, nil
}

// Send relays a call to a reader. It probes the reader meanwhile, to tell a slow handler from a silent node.
func (s *Service) Send(call context.Context, reader string, req *Request) (*Reply, error) {
	ctx, cancel := context.WithCancel(call)
	defer cancel()
	defer time.AfterFunc(PollInterval, func() {
		for s.schemasOf(reader) != nil && pause.For(ctx, PollInterval) {
		}
		cancel()
	}).Stop()
	reply, err := relayMethod.Call(ctx, dispatch.IsolatedCaller{Caller: s.node}, req, rpc.Peer(reader), rpc.Timeout(time.Until(mailbox.Deadline(ctx))))
	if err == nil {
		switch a := &reply.Answer; {
		case a.NotExecuted && (a.Code == rpc.NotOwner || a.Code == rpc.Unavailable):
			return nil, ErrRefused
		case a.Interrupted:
			return nil, ErrLost
		case a.NotExecuted:
			return nil, a.Err()
		}
		return reply, nil
	}
	if dispatch.TooLarge(err) && rpc.NotExecuted(err) {
		return nil, err
	} else if call.Err() == nil {
		s.forget(reader)
	}
	if rpc.NotExecuted(err) || rpc.CodeOf(err) == rpc.PermissionDenied { // it does not know this node yet
		return nil, ErrRefused
	}
	return nil, ErrLost
}

// queue orders the relayed calls of one entity.
//
// Invariant: it is in Service.queues while it has users.
type queue struct {
	mailbox.Mailbox
	users int
}

// Queue returns the mailbox in which an entity's calls wait to be relayed. Its own must stay free for the reader's
// loans. Call release after use.
func (s *Service) Queue(id store.EntityID) (_ *mailbox.Mailbox, release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queues[id] == nil {
		s.queues[id] = new(queue)
	}
	q := s.queues[id]
	q.users++
	return &q.Mailbox, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if q.users--; q.users == 0 {
			delete(s.queues, id)
		}
	}
}
