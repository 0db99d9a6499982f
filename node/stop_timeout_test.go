package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

// stopHarness is a node a that stays and a node b that stops, in virtual time.
type stopHarness struct {
	t       *testing.T
	cluster *harness
	a, b    *Node
	release chan struct{} // closed when the stuck handlers may return
	ends    chan string   // results of the open calls and streams
	edit    func(cfg *Config)
	stuck   atomic.Bool // client interceptors of the mesh's own calls wait for release
}

const drainTime = 7 * time.Second

func (l *stopHarness) node(name string) *Node {
	cfg := l.cluster.config(name)
	cfg.Limits = Limits{DrainTimeout: drainTime}
	if name == "b" && l.edit != nil {
		l.edit(&cfg)
	}
	n := l.cluster.build(cfg)
	for _, m := range []rpc.Method[int, int]{stuck, stuckInline} {
		m.Handle(n, func(context.Context, *int) (*int, error) { <-l.release; return nil, nil })
	}
	idle.Handle(n, func(ctx context.Context, s *rpc.ServerStream[int, int]) error {
		_, err := s.Recv()
		<-ctx.Done() // Recv may return a moment earlier
		l.ends <- fmt.Sprintf("handler: %s, %v", describeEnd(err), ctx.Err())
		return err
	})
	if err := l.cluster.Launch(n); err != nil {
		l.t.Fatal(err)
	}
	return n
}

var (
	stuck       = rpc.NewMethod[int, int]("stop.Stuck")
	stuckInline = rpc.NewMethod[int, int]("stop.StuckInline", rpc.Inline())
	idle        = rpc.NewStream[int, int]("stop.Idle")
)

// open opens an idle stream.
func (l *stopHarness) open(from *Node, to string) {
	s, err := idle.Open(context.Background(), from, rpc.Peer(to))
	if err != nil {
		l.t.Fatal(err)
	}
	go func() {
		defer s.Close()
		_, err := s.Recv()
		l.ends <- "caller: " + describeEnd(err)
	}()
}

// call makes a call whose handler blocks.
func (l *stopHarness) call(from *Node, m rpc.Method[int, int]) {
	go func() {
		_, err := m.Call(context.Background(), from, nil, rpc.Peer("b"), rpc.Timeout(time.Hour))
		l.ends <- fmt.Sprint(rpc.CodeOf(err))
	}()
}

// client is a MessagePack-RPC client that sends a message unless the message is nil.
func (l *stopHarness) client(message []any) {
	nc, err := l.cluster.Dial(l.t.Context(), "tcp", l.b.Addr().String())
	if err != nil {
		l.t.Fatal(err)
	}
	hello, _ := msgpack.Marshal([]any{2, "nothing", []any{}})
	if _, err := nc.Write(hello); err != nil {
		l.t.Fatal(err)
	}
	if message != nil {
		b, _ := msgpack.Marshal(message)
		_, _ = nc.Write(b)
	}
	go func() {
		_, _ = io.Copy(io.Discard, nc)
		_ = nc.Close()
		l.ends <- "end of input"
	}()
}

// blockedStore remembers nothing until it is released.
type blockedStore struct{ release <-chan struct{} }

func (m blockedStore) Load() []KnownPeer { return nil }

func (m blockedStore) Save([]KnownPeer) error { <-m.release; return nil }

func (m blockedStore) String() string { return "nowhere" }

// Stop returns within the drain timeout, whichever calls and streams are open. Both sides of a
// stream get an error with the reason.
func TestStopHonorsDrainTimeout(t *testing.T) {
	const late = drainTime + leaveTimeout + handlerGrace
	const here, there = "Unavailable: this node stopped before the stream completed", "Unavailable: the other node stopped before the stream completed"
	for name, c := range map[string]struct {
		edit  func(l *stopHarness, cfg *Config)
		open  func(l *stopHarness)
		ends  []string
		least time.Duration
		most  time.Duration
	}{
		"nothing": {most: 4 * time.Second},
		"a stream from the other node": {
			open: func(l *stopHarness) { l.open(l.a, "b") }, least: drainTime, most: late,
			ends: []string{"caller: " + there, "handler: " + here + ", context canceled"},
		},
		"a stream to the other node": {
			open: func(l *stopHarness) { l.open(l.b, "a") }, least: drainTime, most: late,
			ends: []string{"caller: " + here, "handler: " + there + ", context canceled"},
		},
		"a local stream": {
			open: func(l *stopHarness) { l.open(l.b, "b") }, least: drainTime, most: late,
			ends: []string{"caller: " + here, "handler: " + here + ", context canceled"},
		},
		"a stuck handler":              {open: func(l *stopHarness) { l.call(l.a, stuck) }, least: drainTime, most: late, ends: []string{"Unavailable"}},
		"a stuck local handler":        {open: func(l *stopHarness) { l.call(l.b, stuck) }, least: drainTime, most: late, ends: []string{"Unavailable"}},
		"a stuck inline handler":       {open: func(l *stopHarness) { l.call(l.a, stuckInline) }, least: drainTime, most: late, ends: []string{"Unavailable"}},
		"a stuck local inline handler": {open: func(l *stopHarness) { l.call(l.b, stuckInline) }, least: drainTime, most: late, ends: []string{"Unavailable"}},
		"a MessagePack-RPC client":     {open: func(l *stopHarness) { l.client(nil) }, most: 5 * time.Second, ends: []string{"end of input"}},
		"a MessagePack-RPC client that waits": {
			open: func(l *stopHarness) { l.client([]any{0, 1, stuck.Name(), []any{0}}) }, least: drainTime, most: late, ends: []string{"end of input"},
		},
		"an interceptor": {edit: func(l *stopHarness, cfg *Config) {
			cfg.Interceptors.Client = []rpc.ClientInterceptor{func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
				if call.Spec.Name() == stuck.Name() {
					<-l.release
				}
				return next(ctx, call)
			}}
		}, open: func(l *stopHarness) { l.client([]any{0, 1, stuck.Name(), []any{0}}) }, least: drainTime, most: late, ends: []string{"end of input"}},
		"an ownership hook": {open: func(l *stopHarness) {
			l.b.OnOwnership("mesh", func(OwnershipChange) { <-l.release })
		}, least: drainTime, most: late},
		"an interceptor of the mesh's own calls": {edit: func(l *stopHarness, cfg *Config) {
			cfg.Interceptors.Client = []rpc.ClientInterceptor{func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
				if l.stuck.Load() && strings.HasPrefix(call.Spec.Name(), "mesh.") {
					<-l.release
				}
				return next(ctx, call)
			}}
		}, open: func(l *stopHarness) {
			l.b.OnOwnership("mesh", func(OwnershipChange) {})
			synctest.Wait()
			l.stuck.Store(true)
		}, most: late},
		"a memory": {edit: func(l *stopHarness, cfg *Config) { cfg.Join.PeerStore = blockedStore{l.release} }, least: drainTime, most: late},
		"a memory and a stuck handler": {
			edit: func(l *stopHarness, cfg *Config) { cfg.Join.PeerStore = blockedStore{l.release} },
			open: func(l *stopHarness) { l.call(l.a, stuck) }, least: drainTime, most: late, ends: []string{"Unavailable"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := &stopHarness{t: t, cluster: newHarness(t), release: make(chan struct{}), ends: make(chan string, 9)}
				if c.edit != nil {
					l.edit = func(cfg *Config) { c.edit(l, cfg) }
				}
				l.a = l.node("a")
				l.b = l.node("b")
				agree(t, l.a, l.b)
				if c.open != nil {
					c.open(l)
				}
				synctest.Wait()
				l.stops(c.least, c.most)
				close(l.release)
				l.ended(c.ends)
			})
		})
	}
}

// The last call ends just in time. The broadcast of the leave then waits for a member behind a cut link.
func TestStopSucceedsIfOnlyItsBroadcastIsLate(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := &stopHarness{t: t, cluster: newHarness(t), release: make(chan struct{}), ends: make(chan string, 1)}
		l.a = l.node("a")
		l.b = l.node("b")
		agree(t, l.a, l.b, l.node("c"))
		l.cluster.Cut("a", "c")
		l.call(l.a, stuck)
		synctest.Wait()
		began := time.Now()
		time.AfterFunc(drainTime-100*time.Millisecond, func() { close(l.release) })
		if err := l.a.Stop(context.Background()); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took <= drainTime {
			t.Errorf("Stop took only %v, so its broadcast was not late", took)
		}
		l.ended([]string{"OK"})
	})
}

// stops stops b, which must take between least and most.
func (l *stopHarness) stops(least, most time.Duration) {
	began := time.Now()
	var ready sync.WaitGroup
	ready.Go(func() { // from the first moment on
		synctest.Wait()
		if ready, why := l.b.Ready(); ready || why != "it is stopping" {
			l.t.Errorf("a node that leaves is ready: %v, %q", ready, why)
		}
	})
	err := l.b.Stop(context.Background())
	ready.Wait()
	if took := time.Since(began); took < least || took > most {
		l.t.Errorf("Stop took %v, want %v to %v", took, least, most)
	}
	if cut := least > 0 && !strings.HasSuffix(l.t.Name(), "memory"); cut != errors.Is(err, context.DeadlineExceeded) || err != nil && !strings.Contains(err.Error(), "drain timeout of 7s") {
		l.t.Errorf("Stop returns %v", err)
	}
	if strings.Contains(l.cluster.log("b").String(), "the broadcast of the leave has not finished") {
		l.t.Error("the others were not told")
	}
	if ready, why := l.b.Ready(); ready || why != "it has stopped" {
		l.t.Errorf("a stopped node is ready: %v, %q", ready, why)
	}
}

// ended waits until all open calls and streams have finished, and returns their results.
func (l *stopHarness) ended(want []string) {
	var got []string
	for range want {
		got = append(got, await(l.t, "what was open", l.ends))
	}
	for _, one := range want {
		if !strings.Contains(fmt.Sprint(got), one) {
			l.t.Errorf("ends: %q, want %q", got, want)
		}
	}
}
