package node

import (
	"context"
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// An observer reaches every owner. It owns no keys and gets no calls to any.
func TestObserver(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		cfg := l.config("eye")
		cfg.Observer = true
		eye := l.launch(cfg)
		if eye.ClusterTable().Has("eye") {
			t.Fatalf("the observer owns keys: %v", eye.ClusterTable())
		}
		testkit.EventuallyNoError(t, waitTimeout, "every node knows the observer", func() error {
			for _, n := range nodes {
				m, ok := n.Members().Find("eye")
				if !ok || m.State != membership.StateObserver {
					return fmt.Errorf("%s knows it as %v, %v", n.Name(), m.State, ok)
				}
			}
			return nil
		})
		agree(t, nodes...)
		for i := range 50 {
			key := fmt.Sprint("key-", i)
			reply, err := work.Call(context.Background(), eye, &job{Key: key}, rpc.Key(key))
			if err != nil {
				t.Fatal(err)
			}
			if _, owner := eye.ClusterTable().Lookup(key); reply.Node != owner {
				t.Fatalf("%s was answered by %s, want %s", key, reply.Node, owner)
			}
			anywhere, err := work.Call(context.Background(), nodes[i%2], &job{Key: key})
			if err != nil || anywhere.Node == "eye" {
				t.Fatalf("a call to any: %v, %v", anywhere, err)
			}
		}
		// It leaves like any other.
		if err := eye.Stop(context.Background()); err != nil {
			t.Fatal(err)
		}
	})
}

// A call to any waits while no member serves and one may soon. A gateway meets that when its
// servers are restarted. It never serves the call itself.
func TestAnyWaitsForServers(t *testing.T) {
	some := rpc.NewMethod[job, report]("lab.Some") // which the gateway has no handler for
	for how, end := range map[string]func(*testing.T, *Node){
		"left": stopNode, "crashed": func(_ *testing.T, n *Node) { n.Close() },
	} {
		t.Run(how, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t)
				a := l.start("a")
				cfg := l.config("eye")
				cfg.Observer = true
				eye := l.launch(cfg)
				end(t, a)
				hangUp(eye)
				answers := make(chan error, 2)
				for _, m := range []rpc.Method[job, report]{some, work} {
					go func() {
						got, err := m.Call(t.Context(), eye, &job{}, rpc.Timeout(waitTimeout))
						if err == nil && got.Node != "b" {
							err = fmt.Errorf("%s has answered", got.Node)
						}
						answers <- err
					}()
				}
				testkit.EventuallyNoError(t, waitTimeout, "both wait", func() error {
					if got := eye.Stats()["retries"]; got < 4 {
						return fmt.Errorf("%d waits, and %d calls have ended", got, len(answers))
					}
					return nil
				})
				if pong, err := adminrpc.Ping.Call(t.Context(), eye, nil); err != nil || pong.Node != "eye" {
					t.Errorf("what every node serves: %+v, %v", pong, err)
				}
				b := l.build(l.config("b"))
				some.Handle(b, func(context.Context, *job) (*report, error) { return &report{Node: "b"}, nil })
				if err := b.Start(t.Context()); err != nil {
					t.Fatal(err)
				}
				for range cap(answers) {
					if err := await(t, "an answer", answers); err != nil {
						t.Error(err)
					}
				}
			})
		})
	}
}
