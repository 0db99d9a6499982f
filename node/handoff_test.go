package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

// padded makes each partition's state that many bytes longer.
func padded(size int) func(*Handoff) {
	return func(h *Handoff) {
		export := h.Export
		h.Export = func(p uint32, w io.Writer) error {
			if _, err := w.Write(bytes.Repeat([]byte{' '}, size)); err != nil {
				return err
			}
			return export(p, w)
		}
	}
}

func TestStateMovesUnderLoad(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.slowLinks(2 * time.Millisecond)
		relay := rpc.NewMethod[string, int]("tally.Relay") // calls another key, which may move too
		setup := l.Setup
		l.Setup = func(n *Node) {
			setup(n)
			relay.Handle(n, func(ctx context.Context, to *string) (*int, error) {
				time.Sleep(time.Millisecond)
				return increment.Call(ctx, n, nil, rpc.Key(*to))
			})
		}
		first, _ := l.startCounterNode("a")
		stop, callers := make(chan struct{}), sync.WaitGroup{}
		defer callers.Wait()
		defer close(stop)
		for i := range 8 {
			callers.Go(func() {
				for at := 0; ; at++ {
					select {
					case <-stop:
						return
					default:
					}
					key := fmt.Sprint(i, "/", at%20)
					via := []string{key, "other"}[i%2]
					if got, err := relay.Call(context.Background(), first, &key, rpc.Key(via), rpc.Timeout(time.Second)); err != nil || *got != at/20+1 {
						t.Errorf("%s: %v, %v; want %d", key, got, err, at/20+1)
						return
					}
				}
			})
		}
		for _, name := range []string{"b", "c", "d", "e"} {
			l.startCounterNode(name)
			time.Sleep(200 * time.Millisecond)
			if name == "b" || name == "d" {
				continue
			}
			if err := l.Stop(name); err != nil {
				t.Error(err)
			}
		}
		if merged := first.Stats()["partitions_merged"] + first.Stats()["partitions_orphaned"]; merged != 0 {
			t.Errorf("%d partitions were merged or orphaned", merged)
		}
	})
}

func TestStateFollowsSetServing(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a, _ := l.startCounterNode("a")
		b, atB := l.startCounterNode("b")
		wantCounts(t, a, 1)
		for i, serves := range []bool{false, true} {
			if err := b.SetNodeServing(serves); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			atB.mu.Lock()
			if holds := len(atB.of) > 0; holds != serves {
				t.Errorf("b serves: %v, and holds %d partitions", serves, len(atB.of))
			}
			atB.mu.Unlock()
			wantCounts(t, a, 2+i)
		}
	})
}

// Large states arrive at the configured rate, and those that calls wait for come first.
func TestAwaitedStateComesFirst(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const size, rate = 300_000, 1 << 20
		l := newHarness(t)
		l.edit = func(cfg *Config) { cfg.Table.Partitions = 64 }
		a, _ := l.startCounterNode("a", padded(size), func(h *Handoff) { h.Rate = rate })
		wantCounts(t, a, 1)
		b, _ := l.startCounterNode("b")
		began, gained := time.Now(), b.TableOf("tally").Owned("b")
		all := time.Duration(len(gained)) * size * time.Second / rate
		key := "x"
		for i := 0; b.ClusterTable().Partition(key) != gained[len(gained)-1]; i++ {
			key = fmt.Sprint("x", i)
		}
		if _, err := increment.Call(t.Context(), b, nil, rpc.Key(key), rpc.Timeout(waitTimeout)); err != nil || time.Since(began) > all/2 {
			t.Errorf("the last partition came after %v of %v: %v", time.Since(began), all, err)
		}
		awaitWaiting(t, a, "partitions wait for b to acknowledge them")
		awaitWaiting(t, b, "partitions wait for a to send them")
		if wantCounts(t, b, 2); time.Since(began) < all*9/10 {
			t.Errorf("all state came within %v; the rate allows %v", time.Since(began), all)
		}
	})
}

// The connection breaks after imports and before their acks. The resends are not imported again.
func TestLostAcksDuplicateNothing(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, faultNetwork := newHarness(t), newFaultNetwork()
		l.edit = func(cfg *Config) {
			if cfg.Name == "a" {
				faultNetwork.attach(cfg)
			}
		}
		var exports, imports atomic.Int64
		a, _ := l.startCounterNode("a", padded(10_000), func(h *Handoff) {
			export := h.Export
			h.Export = func(p uint32, w io.Writer) error { exports.Add(1); return export(p, w) }
		})
		wantCounts(t, a, 1)
		b, _ := l.startCounterNode("b", func(h *Handoff) {
			take := h.Import
			h.Import = func(a *Arrival) error {
				if imports.Add(1)%20 == 0 {
					faultNetwork.cut()
				}
				return take(a)
			}
		})
		time.Sleep(time.Minute)
		wantCounts(t, b, 2)
		if moved := int64(len(b.ClusterTable().Owned("b"))); imports.Load() != moved || exports.Load() <= moved || int64(a.Stats()["partitions_sent"]) != moved {
			t.Errorf("%d partitions moved by %d exports, %d imports and %d acks", moved, exports.Load(), imports.Load(), a.Stats()["partitions_sent"])
		}
	})
}

func TestStreamsCloseWhenTheirKeyMoves(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		watch := rpc.NewStream[string, string]("tally.Watch")
		a, _ := l.startCounterNode("a")
		watch.Handle(a, func(ctx context.Context, s *rpc.ServerStream[string, string]) error {
			for {
				if _, err := s.Recv(); err != nil {
					return err
				}
				if err := s.Send(new("a")); err != nil {
					return err
				}
			}
		})
		l.edit = func(cfg *Config) { cfg.Observer = true }
		observer := l.start("observer")
		l.edit = nil
		streams := map[*rpc.ClientStream[string, string]]string{}
		for i := range 40 {
			s, err := watch.Open(t.Context(), []*Node{a, observer}[i%2], rpc.Key(fmt.Sprint(i)))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			streams[s] = fmt.Sprint(i)
		}
		b, _ := l.startCounterNode("b")
		time.Sleep(time.Second)
		for s, key := range streams {
			_ = s.Send(new(string)) // Recv has the reason of a failure
			_, err := s.Recv()
			if _, owner := b.ClusterTable().Lookup(key); owner == "a" && err != nil ||
				owner == "b" && (rpc.CodeOf(err) != rpc.Unavailable || !strings.Contains(err.Error(), "is moving to another node")) {
				t.Errorf("key %s of %s: %v", key, owner, err)
			}
		}
	})
}

func TestRawImportReportsMerge(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a, _ := l.startCounterNode("a")
		l.startCounterNode("b")
		c, _ := l.startCounterNode("c")
		l.Agree()
		wantCounts(t, a, 1)
		l.Cut("c", "")
		time.Sleep(20 * time.Second)
		var conflicts int
		for i := range counterKeys {
			if got, err := increment.Call(t.Context(), a, nil, rpc.Key(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			} else if *got == 1 {
				conflicts++
			}
		}
		l.Heal()
		l.Agree()
		time.Sleep(2 * time.Second)
		wantCounts(t, a, 3)
		events := slices.DeleteFunc(coreOf(c).router.Journal.Events(0), func(e adminrpc.Event) bool { return e.Kind != adminrpc.EventMerged })
		var shown, counted int
		for _, n := range l.Nodes() {
			counted += int(n.Stats()["merge_conflicts"])
			for _, e := range coreOf(n).router.Journal.Events(0) {
				shown += e.Conflicts
			}
		}
		if conflicts == 0 || counted != conflicts || shown != conflicts || len(events) == 0 || a.Stats()["partitions_orphaned"] == 0 {
			t.Errorf("%d conflicts; %d are counted, %d shown; events at c: %v", conflicts, counted, shown, events)
		}
		l.log("c").wait(t, "merging a member's copies")
	})
}

// A node that may have been declared dead does not serve until the others have confirmed its copy.
func TestResumedNodeConfirmsOwnershipBeforeServing(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a, _ := l.startCounterNode("a")
		l.startCounterNode("b")
		l.Agree()
		wantCounts(t, a, 1)
		l.Freeze("b")
		coreOf(a).router.SetPaused(true)
		coreOf(a).router.SetPaused(false)
		_, err := increment.Call(t.Context(), a, nil, rpc.Key(keysOf(a, "a", 1)[0]), rpc.Timeout(100*time.Millisecond))
		if !rpc.NotExecuted(err) {
			t.Errorf("a call returned %v; want that it is not executed", err)
		}
		awaitWaiting(t, a, "wait for b to confirm")
		l.Resume("b")
		wantCounts(t, a, 2)
	})
}

func TestInvalidHandoffs(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n, _ := newHarness(t).startCounterNode("a")
		good := Handoff{Export: func(uint32, io.Writer) error { return nil }, Import: func(*Arrival) error { return nil }}
		for want, err := range map[string]error{
			"has a Handoff already":   n.OnHandoff("tally", good),
			"bad service name":        n.OnHandoff("mesh", good),
			"needs Export and Import": n.OnHandoff("other", Handoff{}),
			"negative":                n.OnHandoff("other", Handoff{Export: good.Export, Import: good.Import, Rate: -1}),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v; want %q", err, want)
			}
		}
	})
}

func TestLocalCallReportsWait(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		var waited time.Duration
		l.edit = func(cfg *Config) {
			cfg.Table.Partitions = 64
			cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				if strings.HasPrefix(info.Key(), "key-") {
					waited = info.Waited
				}
				return next(ctx, req)
			}}
		}
		a, _ := l.startCounterNode("a", padded(300_000), func(h *Handoff) { h.Rate = 1 << 20 })
		wantCounts(t, a, 1)
		b, _ := l.startCounterNode("b")
		key, began := keysOf(b, "b", 1)[0], time.Now()
		if _, err := increment.Call(t.Context(), b, nil, rpc.Key(key), rpc.Timeout(waitTimeout)); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); waited == 0 || waited < took/2 || waited > took {
			t.Errorf("Waited is %v for a call that took %v", waited, took)
		}
	})
}
