package node

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// lossyWatch is a watch stream that drops the changes from its incremental events.
type lossyWatch struct{ rpc.RawStream }

func (f lossyWatch) Send(msg []byte) error {
	event, err := adminrpc.Watch.Spec().Reply().Decode(msg)
	if err != nil {
		return err
	}
	if e := event.(*adminrpc.WatchEvent); !e.All {
		e.Changed, e.Gone = nil, nil
		if msg, err = adminrpc.Watch.Spec().Reply().Encode(nil, e, 0); err != nil {
			return err
		}
	}
	return f.RawStream.Send(msg)
}

// A client whose table differs from its contact node's asks for all members anew.
func TestWatchResyncsOnFingerprintMismatch(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, about *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				if about.Method == adminrpc.Watch.Spec().Name() {
					req = lossyWatch{req.(rpc.RawStream)}
				}
				return next(ctx, req)
			}}
		}
		a := l.start("a")
		c := dial(t, a, client.Config{})
		awaitClientView(t, c, 1)
		b := l.start("b")
		awaitClientView(t, c, 2)
		if err := b.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		awaitClientView(t, c, 1)
	})
}

// A client follows the members behind an interceptor that returns no reply for streams, as they
// have none.
func TestWatchBehindInterceptor(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				reply, err := next(ctx, req)
				if _, stream := req.(rpc.RawStream); stream {
					return nil, err
				}
				return reply, err
			}}
		}
		nodes := l.cluster("a", "b")
		awaitClientView(t, dial(t, nodes[0], client.Config{}), 2)
	})
}

// A client that stops reading its watch stream blocks nobody. When it reads again it receives the
// changes as one event, or an error if it stalled for too long.
func TestSlowWatcherBlocksNobody(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) {
			if cfg.Name == "hasty" {
				cfg.Limits.Transport.StallTimeout = 200 * time.Millisecond
			}
		}
		nodes := l.cluster("patient", "hasty", "changing")
		small := client.Config{Limits: transport.Limits{Window: 1 << 10}} // a few events fill it
		var sleepers []*rpc.ClientStream[adminrpc.WatchRequest, adminrpc.WatchEvent]
		for _, n := range nodes[:2] {
			s, err := adminrpc.Watch.Open(t.Context(), dial(t, n, small))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			sleepers = append(sleepers, s)
		}
		awake := dial(t, nodes[0], client.Config{})
		awaitClientView(t, awake, 3)
		const changes = 20
		for i := range changes {
			if err := nodes[2].SetNodeServing(i%2 == 1); err != nil {
				t.Fatal(err)
			}
			awaitClientView(t, awake, 2+i%2)
			if _, err := work.Call(t.Context(), awake, &job{}, rpc.Key(fmt.Sprint(i))); err != nil {
				t.Error(err)
			}
		}
		agree(t, append(nodes, l.start("late"))...)
		events, last := 0, ""
		for want := nodes[0].ClusterTable().Fingerprint().String(); last != want; events++ {
			e, err := sleepers[0].Recv()
			if err != nil {
				t.Fatalf("after %d events: %v", events, err)
			}
			last = e.Fingerprint
		}
		if events >= changes {
			t.Errorf("%d events for %d changes", events, changes)
		}
		// Reading before the stall would prevent it. Changes may have come as one, so more follow.
		serving := true
		testkit.EventuallyNoError(t, waitTimeout, "the hasty node gives up", func() error {
			if nodes[1].Stats()["streams_stalled"] > 0 {
				return nil
			}
			serving = !serving
			return errors.Join(errors.New("no stream has stalled"), nodes[2].SetNodeServing(serving))
		})
		var err error
		for err == nil {
			_, err = sleepers[1].Recv()
		}
		wantCode(t, err, rpc.Unavailable)
	})
}
