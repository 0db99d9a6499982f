package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

type (
	// whoRequest is a call whose handler records the caller.
	whoRequest struct {
		ID   string // names the call in the test
		Slow bool   // the first handler of it waits for its end
		On   string // the handler makes a call of this ID to this key: it is its node's own
	}
	whoReply struct{ Node string }

	// callRecord holds the details of a call as its handler saw them.
	callRecord struct {
		Node, Peer, Key string
		Keyed           bool
		Caller          rpc.Identity
	}
)

var (
	who        = rpc.NewMethod[whoRequest, whoReply]("who.Calls", rpc.Idempotent())
	whoInline  = rpc.NewMethod[whoRequest, whoReply]("who.Inline", rpc.Inline())
	whoHedged  = rpc.NewMethod[whoRequest, whoReply]("who.Hedged", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: 5 * time.Millisecond}))
	whoSpilled = rpc.NewMethod[whoRequest, whoReply]("who.Spills", rpc.Idempotent(),
		rpc.MethodPolicy(rpc.CallPolicy{Spill: 1.25, Hedge: 5 * time.Millisecond}))
	whoStream = rpc.NewStream[whoRequest, whoReply]("who.Streams")
)

// callerHarness is a cluster whose nodes record their callers.
type callerHarness struct {
	*harness
	pki          *pki // nil: without TLS
	faultNetwork *faultNetwork
	a, b, c      *Node

	seenMu sync.Mutex
	seen   map[string][]callRecord // by ID
}

func newCallerHarness(t *testing.T, secure bool) *callerHarness {
	t.Helper()
	l := &callerHarness{harness: newHarness(t), faultNetwork: newFaultNetwork(), seen: make(map[string][]callRecord)}
	equip := func(*Config) {}
	if secure {
		l.pki = l.secure()
		equip = l.edit
	}
	l.edit = func(cfg *Config) {
		if equip(cfg); cfg.Name == "a" {
			l.faultNetwork.attach(cfg)
		}
		cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			return next(ctx, req)
		})
	}
	nodes := l.cluster("a", "b", "c")
	l.a, l.b, l.c = nodes[0], nodes[1], nodes[2]
	for _, n := range nodes {
		serve := func(ctx context.Context, req *whoRequest) (*whoReply, error) { return l.note(ctx, n, req) }
		for _, m := range []rpc.Method[whoRequest, whoReply]{who, whoInline, whoHedged, whoSpilled} {
			m.Handle(n, serve)
		}
		whoStream.Handle(n, func(ctx context.Context, s *rpc.ServerStream[whoRequest, whoReply]) error {
			req, err := s.Recv()
			if err == nil {
				_, err = l.note(ctx, n, req)
			}
			return err
		})
	}
	agree(t, nodes...)
	return l
}

func (l *callerHarness) note(ctx context.Context, n *Node, req *whoRequest) (*whoReply, error) {
	info, _ := rpc.InfoFrom(ctx)
	l.seenMu.Lock()
	l.seen[req.ID] = append(l.seen[req.ID], callRecord{n.Name(), info.Peer, info.Key(), info.Keyed, info.Caller})
	first := len(l.seen[req.ID]) == 1
	l.seenMu.Unlock()
	if req.Slow && first {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if req.On != "" {
		return who.Call(ctx, n, &whoRequest{ID: req.On}, rpc.Key(req.On))
	}
	return &whoReply{n.Name()}, nil
}

// awaitRecords waits until a call was recorded so often.
func (l *callerHarness) awaitRecords(t testing.TB, id string, count int) (all []callRecord) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, fmt.Sprintf("%d handlers of %s", count, id), func() error {
		l.seenMu.Lock()
		defer l.seenMu.Unlock()
		if all = slices.Clone(l.seen[id]); len(all) < count {
			return fmt.Errorf("%d", len(all))
		}
		return nil
	})
	return all
}

// client is a caller from outside, with the certificate of the client "cli" or, if node is given,
// of that node.
func (l *callerHarness) client(t *testing.T, at *Node, node string) *client.Client {
	t.Helper()
	cfg := client.Config{ContactOnly: true, Cluster: l.name}
	switch {
	case l.pki != nil && node != "":
		cfg.TLS = l.pki.of(node)
	case l.pki != nil:
		cfg.TLS = l.pki.client()
	}
	return dial(t, at, cfg)
}

// msgpackRPC is a client of MessagePack-RPC.
func (l *callerHarness) msgpackRPC(t *testing.T, at *Node) *mprpcClient {
	t.Helper()
	if l.pki == nil {
		return dialMsgpackRPC(t, at)
	}
	l.pki.client()
	cert, err := tls.LoadX509KeyPair(l.pki.at("client.crt"), l.pki.at("client.key"))
	if err != nil {
		t.Fatal(err)
	}
	return newMsgpackRPCClient(t, tls.Client(connect(t, at), &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true}))
}

// rawPeer is an endpoint that claims any name, with the certificate of that name.
func (l *callerHarness) rawPeer(t *testing.T, name string, boot uint64, at *Node) *mux.Conn {
	t.Helper()
	cfg := mux.Config{Network: hostNetwork(at), Name: name, Cluster: l.name, Boot: boot}
	if name != "" {
		cfg.KeyIDs = coreOf(l.a).gossipKeyIDs
	}
	switch {
	case l.pki != nil && name != "":
		cfg.TLS = (*transport.TLS)(l.pki.of(name))
	case l.pki != nil:
		cfg.TLS = (*transport.TLS)(l.pki.client())
	}
	ep, err := mux.NewEndpoint(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ep.Close)
	conn, err := ep.Dial(t.Context(), at.Addr().String(), at.Name())
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// withAndWithoutTLS runs a test without TLS and with it.
func withAndWithoutTLS(t *testing.T, test func(t *testing.T, l *callerHarness)) {
	t.Helper()
	for _, secure := range []bool{false, true} {
		t.Run(map[bool]string{false: "plain", true: "TLS"}[secure], func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) { test(t, newCallerHarness(t, secure)) })
		})
	}
}

// errOf drops the reply of a call and returns its error.
func errOf[T any](_ T, err error) error { return err }
