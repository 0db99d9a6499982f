package node

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/join"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// Only nodes can ask a node to test whether it reaches them, and only about themselves. Others
// learn no more than a fixed outcome.
func TestReachabilityCheckIsRestricted(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, l *callerHarness) {
		silent := l.Listen("x") // accepts, and says nothing
		b := l.b.Addr().String()
		for _, c := range []struct {
			name, caller string // caller is empty for a client
			req          join.ReachRequest
			code         rpc.Code
			reached      member.Reachability
		}{
			{"a client", "", join.ReachRequest{Node: "", Boot: 7, Addr: b}, rpc.PermissionDenied, 0},
			{"a client that says it is a node", "", join.ReachRequest{Node: "x", Boot: 7, Addr: b}, rpc.PermissionDenied, 0},
			{"a node about another", "x", join.ReachRequest{Node: "y", Boot: 7, Addr: b}, rpc.PermissionDenied, 0},
			{"no address", "x", join.ReachRequest{Node: "x", Boot: 7, Addr: "host:1"}, rpc.InvalidArgument, 0},
			{"an address that is none", "x", join.ReachRequest{Node: "x", Boot: 7, Addr: "255.255.255.255:1"}, rpc.InvalidArgument, 0},
			{"the address of another node", "x", join.ReachRequest{Node: "x", Boot: 7, Addr: b}, rpc.OK, member.ReachWrongProcess},
			{"a port that is shut", "x", join.ReachRequest{Node: "x", Boot: 7, Addr: l.addr("x")}, rpc.OK, member.ReachNoAnswer},
			{"a port of something else", "x", join.ReachRequest{Node: "x", Boot: 7, Addr: silent.Addr().String()}, rpc.OK, member.ReachNoAnswer},
			{"no address but a complaint", "x", join.ReachRequest{Node: "x", Boot: 7, Yours: b}, rpc.OK, member.ReachNoAnswer},
		} {
			conn := l.rawPeer(t, c.caller, 7, l.b)
			body, err := join.Reach.Spec().Request().Encode(nil, &c.req, 0)
			if err != nil {
				t.Fatal(err)
			}
			reply, err := conn.Call(t.Context(), &mux.Request{
				Method: join.Reach.Name(), Body: body, Meta: wire.Meta{Partition: wire.NoPartition},
			})
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			if rpc.Code(reply.Code) != c.code {
				t.Errorf("%s: code %v, %s; want %v", c.name, rpc.Code(reply.Code), reply.Meta.Message, c.code)
			} else if c.code == rpc.OK {
				got, err := join.Reach.Spec().Reply().Decode(reply.Body)
				if err != nil || *got.(*join.ReachReply) != (join.ReachReply{Reached: c.reached}) {
					t.Errorf("%s: %+v, %v; want %v", c.name, got, err, c.reached)
				}
			}
			reply.Release()
		}
	})
}

// An unreachable node cannot join. It reports the failed attempts, and is not ready meanwhile.
func TestUnreachableNodeCannotJoin(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.start("a")
		cfg := l.config("b")
		cfg.Advertise = l.addr("b") // b listens on another port
		b := l.build(cfg)
		ctx, cancel := context.WithTimeout(t.Context(), 700*time.Millisecond)
		defer cancel()
		err := b.Start(ctx)
		if !errors.Is(err, membership.ErrUnreachable) || !strings.Contains(err.Error(), cfg.Advertise) {
			t.Errorf("got %v", err)
		}
		testkit.EventuallyNoError(t, waitTimeout, "the member says why it kept b out", func() error {
			if logs := l.log("a").String(); !strings.Contains(logs, "rejected a process that cannot be reached") {
				return errors.New(logs)
			}
			return nil
		})
		if v := a.Members().Version; len(a.Members().Members) != 1 || a.ClusterTable().Len() != 1 {
			t.Errorf("the member has %v, version %d", a.Members().Names(), v)
		}
	})
}

// A member may not know the question, or its interceptors may refuse it. It still lets nodes in.
func TestJoinWithoutReachabilityCheck(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, about *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				if about.Method == join.Reach.Name() {
					return nil, rpc.Errorf(rpc.PermissionDenied, "not here")
				}
				return next(ctx, req)
			})
		}
		l.cluster("a", "b")
	})
}
