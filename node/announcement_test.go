package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

var otherWork = rpc.NewMethod[job, report]("other.Work", rpc.Idempotent())

// awaitState waits until every node sees a member in the given state.
func awaitState(t *testing.T, nodes []*Node, name string, want func(member.Info) bool) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, "the news of "+name, func() error {
		for _, n := range nodes {
			if m, ok := n.Members().Find(name); !ok || !want(m) {
				return fmt.Errorf("%s sees %+v", n.Name(), m)
			}
		}
		return nil
	})
}

// A node that cannot serve owns nothing, and gets only calls that name it. It still makes calls.
func TestSetServing(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		b := nodes[1]
		if err := b.SetNodeServing(false); err != nil {
			t.Fatal(err)
		}
		awaitState(t, nodes, "b", func(m member.Info) bool { return m.State == membership.StateStandby })
		testkit.EventuallyNoError(t, waitTimeout, "tables without b", func() error {
			for _, n := range nodes {
				if n.ClusterTable().Has("b") || n.ClusterTable().Fingerprint() != nodes[0].ClusterTable().Fingerprint() {
					return fmt.Errorf("%s: %v", n.Name(), n.ClusterTable())
				}
			}
			return nil
		})
		for i := range 30 {
			key := fmt.Sprint("key-", i)
			for _, n := range nodes {
				for _, to := range []rpc.CallOption{rpc.Key(key), rpc.Any("")} {
					got, err := work.Call(t.Context(), n, &job{Key: key}, to)
					if err != nil || got.Node == "b" {
						t.Fatalf("from %s: %+v, %v", n.Name(), got, err)
					}
				}
			}
		}
		if got, err := work.Call(t.Context(), nodes[0], &job{}, rpc.Peer("b")); err != nil || got.Node != "b" {
			t.Errorf("by name: %+v, %v", got, err)
		}
		if err := b.SetNodeServing(true); err != nil {
			t.Fatal(err)
		}
		agree(t, nodes...)
	})
}

// canServe reports whether a member announces a service as available.
func canServe(m member.Info, service string) bool {
	_, can := m.Services.Has(wire.ServiceID(service))
	return can
}

// If a node cannot serve one service, the next owners do. Other services stay.
func TestSetServiceServing(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		for _, n := range nodes {
			otherWork.Handle(n, func(ctx context.Context, req *job) (*report, error) { return l.serve(ctx, n, req) })
		}
		agree(t, nodes...)
		down := func(yes bool) func(member.Info) bool {
			return func(m member.Info) bool { return canServe(m, "lab") != yes }
		}
		if err := nodes[1].SetServiceServing("lab", false); err != nil {
			t.Fatal(err)
		}
		awaitState(t, nodes, "b", down(true))
		for _, n := range nodes {
			for _, key := range keysOf(n, "b", 20) {
				_, second := n.TableOf("lab").Lookup(key)
				if got, err := work.Call(t.Context(), n, &job{Key: key}, rpc.Key(key)); err != nil || got.Node != second {
					t.Fatalf("from %s: %+v, %v; want %s", n.Name(), got, err, second)
				}
				if got, err := otherWork.Call(t.Context(), n, &job{Key: key}, rpc.Key(key)); err != nil || got.Node != "b" {
					t.Fatalf("another service, from %s: %+v, %v", n.Name(), got, err)
				}
			}
			if got := anyOf(t, n, work, 12, rpc.Any("")); got["b"] > 0 {
				t.Errorf("calls to any, from %s: %v", n.Name(), got)
			}
		}
		if err := nodes[1].SetServiceServing("lab", true); err != nil {
			t.Fatal(err)
		}
		awaitState(t, nodes, "b", down(false))
		key := keysOf(nodes[0], "b", 1)[0]
		if got, err := work.Call(t.Context(), nodes[0], &job{}, rpc.Key(key)); err != nil || got.Node != "b" {
			t.Errorf("once it can: %+v, %v", got, err)
		}
	})
}

// If a service is down on all its nodes, they keep its keys and return their own errors. If they
// own no keys at all, callers get an error that no node can serve.
func TestServiceDownOnAllNodes(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		some := rpc.NewMethod[job, report]("some.Method")
		for _, n := range nodes[1:] {
			some.Handle(n, func(context.Context, *job) (*report, error) { return &report{Node: n.Name()}, nil })
			if err := n.SetServiceServing("some", false); err != nil {
				t.Fatal(err)
			}
		}
		testkit.EventuallyNoError(t, waitTimeout, "b and c share the keys", func() error {
			for _, n := range nodes {
				if table := n.TableOf("some"); table.Len() != 2 || table.Has("a") {
					return fmt.Errorf("%s: %v", n.Name(), table.Members())
				}
			}
			return nil
		})
		for i := range 20 {
			key := fmt.Sprint(i)
			_, owner := nodes[0].TableOf("some").Lookup(key)
			if got, err := some.Call(t.Context(), nodes[0], &job{}, rpc.Key(key)); err != nil || got.Node != owner {
				t.Errorf("%+v, %v; want %s", got, err, owner)
			}
		}
		for _, n := range nodes[1:] {
			if err := n.SetNodeServing(false); err != nil {
				t.Fatal(err)
			}
		}
		testkit.EventuallyNoError(t, waitTimeout, "a is told at once", func() error {
			_, err := some.Call(t.Context(), nodes[0], &job{}, rpc.Key("k"))
			if rpc.CodeOf(err) != rpc.Unavailable || !strings.Contains(err.Error(), "2 of 2 are on standby") {
				return fmt.Errorf("%v", err)
			}
			return nil
		})
	})
}

// A call that bypassed its owner reaches a node whose table has no owners.
func TestTakeoverWithoutOwners(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		for _, n := range nodes {
			if err := n.SetNodeServing(false); err != nil {
				t.Fatal(err)
			}
		}
		testkit.EventuallyNoError(t, waitTimeout, "nobody owns anything", func() error {
			if n := nodes[0].ClusterTable().Len() + nodes[1].ClusterTable().Len(); n > 0 {
				return fmt.Errorf("%d owners", n)
			}
			return nil
		})
		conn, err := coreOf(nodes[0]).router.View().Peers["b"].Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, way := range []wire.Takeover{wire.ServedByOwner, wire.ForFailover, wire.ForSpill, 99} {
			reply, err := conn.Call(t.Context(), &mux.Request{Method: work.Name(), Meta: wire.Meta{
				Partition: int64(nodes[0].ClusterTable().Partition("k")), Key: []byte("k"), Takeover: way,
			}})
			if err != nil {
				t.Fatalf("as %d: %v", way, err)
			}
			if rpc.Code(reply.Code) != rpc.NotOwner || len(reply.Meta.Owner) > 0 {
				t.Errorf("as %d: %v, owner %q", way, rpc.Code(reply.Code), reply.Meta.Owner)
			}
			reply.Release()
		}
	})
}

func TestSetServiceServingErrors(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.start("a")
		for _, name := range []string{"", "a b", "a\nb", "caf\u00e9", strings.Repeat("s", 128)} {
			if a.SetServiceServing(name, false) == nil {
				t.Errorf("%q was taken", name)
			}
		}
		served := 0
		for err := error(nil); err == nil; served++ {
			err = a.HandleService(fmt.Sprintf("service-%d", served), func(context.Context, string, []byte) ([]byte, error) { return nil, nil })
			if err != nil && !strings.Contains(err.Error(), "too many services") {
				t.Errorf("the error is %v", err)
			}
		}
		if served < 55 {
			t.Errorf("%d services are too many", served)
		}
		awaitState(t, []*Node{a}, "a", func(m member.Info) bool { return m.Services.Len() >= 55 })
	})
}

// A serving status that is set before Start applies from the first announcement.
func TestSetServingBeforeStart(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.start("a")
		b := l.build(l.config("b"))
		if err := b.SetNodeServing(false); err != nil {
			t.Fatal(err)
		}
		if err := b.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		awaitState(t, []*Node{a, b}, "b", func(m member.Info) bool { return m.State == membership.StateStandby })
		if a.ClusterTable().Has("b") {
			t.Error("b owns keys")
		}
	})
}

// The name of a service may hold dots, as those of Protobuf and gRPC do.
func TestServiceWithDots(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const service = "com.example.orders.v1.Orders"
		get := rpc.NewMethod[job, report](service+".Get", rpc.Idempotent())
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		for _, n := range nodes {
			get.Handle(n, func(ctx context.Context, req *job) (*report, error) { return l.serve(ctx, n, req) })
		}
		agree(t, nodes...)
		if err := nodes[1].SetServiceServing(service, false); err != nil {
			t.Fatal(err)
		}
		awaitState(t, nodes, "b", func(m member.Info) bool { return !canServe(m, service) })
		for _, n := range nodes {
			key := keysOf(n, "b", 1)[0]
			if got, err := get.Call(t.Context(), n, &job{Key: key}, rpc.Key(key)); err != nil || got.Node != "a" {
				t.Errorf("from %s: %+v, %v; want a", n.Name(), got, err)
			}
		}
	})
}

// The longest zone name leaves space for 55 services, one of them marked as down.
func TestLongestZoneFitsWithServices(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		cfg := l.config("a")
		cfg.Zone = strings.Repeat("z", member.MaxZone)
		a := l.launch(cfg)
		var service string
		for i := range 55 - 1 { // and that of the harness
			service = strings.Repeat("s", 125) + fmt.Sprintf("%02d", i)
			if err := a.HandleService(service, func(context.Context, string, []byte) ([]byte, error) { return nil, nil }); err != nil {
				t.Fatal(err)
			}
		}
		if err := a.SetServiceServing(service, false); err != nil {
			t.Fatal(err)
		}
		awaitState(t, []*Node{a}, "a", func(m member.Info) bool {
			there, can := m.Services.Has(wire.ServiceID(service))
			return m.Services.Len() == 55 && there && !can
		})
		cfg = l.config("b")
		cfg.Zone = strings.Repeat("z", member.MaxZone+1)
		if _, err := New(cfg); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "129 bytes; the limit is 128") {
			t.Errorf("a longer zone: %v", err)
		}
	})
}

// Where no member serves, calls to any and by key fail at once with that reason.
func TestCallsFailWithoutServers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		cfg := l.config("eye")
		cfg.Observer = true
		nodes = append(nodes, l.launch(cfg))
		for _, n := range nodes[:2] {
			if err := n.SetNodeServing(false); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range nodes[:2] {
			awaitState(t, nodes, n.Name(), func(m member.Info) bool { return m.State == membership.StateStandby })
		}
		late := l.config("late") // is not ready, and knows as well as the others
		late.Observer = true
		unready := l.build(late)
		go func() { _ = unready.Start(t.Context()) }()
		testkit.EventuallyNoError(t, waitTimeout, "an observer that is not ready", func() error {
			if m, _ := unready.Members().Find("late"); m.State != membership.StateObserver {
				return fmt.Errorf("it is %v", m.State)
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // longer than the test waits
		defer cancel()
		for _, n := range append(nodes, unready) {
			for _, to := range []rpc.CallOption{rpc.Key("k"), rpc.Any("")} {
				_, err := work.Call(ctx, n, &job{}, to)
				if rpc.CodeOf(err) != rpc.Unavailable || !rpc.NotExecuted(err) ||
					!strings.Contains(err.Error(), "no member serves: 2 of") {
					t.Errorf("from %s: %v", n.Name(), err)
				}
			}
		}
		if err := nodes[0].SetNodeServing(true); err != nil {
			t.Fatal(err)
		}
		awaitState(t, nodes, "a", func(m member.Info) bool { return m.State == membership.StateServing })
		for _, n := range nodes {
			if got, err := work.Call(ctx, n, &job{}, rpc.Key("k")); err != nil || got.Node != "a" {
				t.Errorf("from %s: %+v, %v; want a", n.Name(), got, err)
			}
		}
	})
}

// Calls wait if a member may serve them soon.
func TestCallsWaitForStartingServers(t *testing.T) {
	t.Parallel()
	const serving, draining, joining, standby, observer = membership.StateServing, membership.StateDraining,
		membership.StateJoining, membership.StateStandby, membership.StateObserver
	for _, tt := range []struct {
		states []membership.State
		fails  bool
	}{
		{nil, false},
		{[]membership.State{observer}, false}, // its servers may be restarting
		{[]membership.State{observer, observer}, false},
		{[]membership.State{standby, serving}, false},
		{[]membership.State{standby, joining}, false},
		{[]membership.State{standby, draining}, false},
		{[]membership.State{standby, 200}, false}, // of a later version
		{[]membership.State{standby}, true},
		{[]membership.State{standby, observer, standby}, true},
	} {
		s := &member.Snapshot{}
		for _, state := range tt.states {
			s.Members = append(s.Members, member.Info{State: state})
		}
		if err := (&routing.View{Members: s}).CheckServed(wire.ServiceID("lab")); (err != nil) != tt.fails {
			t.Errorf("%v: %v", tt.states, err)
		}
	}
}
