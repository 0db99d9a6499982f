package node

import (
	"context"
	"errors"
	"io"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/rpc"
)

// faulty returns an edit that makes Export or Import run fault first, while broken is set.
func faulty(hook string, broken *atomic.Bool, fault func() error) func(*Handoff) {
	return func(h *Handoff) {
		export, take := h.Export, h.Import
		h.Export = func(p uint32, w io.Writer) error {
			if hook == "Export" && broken.Load() {
				_, _ = w.Write([]byte("garbage"))
				return fault()
			}
			return export(p, w)
		}
		h.Import = func(a *Arrival) error {
			if hook == "Import" && broken.Load() {
				return fault()
			}
			return take(a)
		}
	}
}

// While the application fails, calls are not executed and the state stays. Then it moves.
func TestFailedExportsAndImportsAreRetried(t *testing.T) {
	for _, hook := range []string{"Export", "Import"} {
		for name, fault := range map[string]func() error{
			"error": func() error { return errors.New("no") },
			"panic": func() error { panic("no") },
			"exit":  func() error { runtime.Goexit(); return nil },
		} {
			t.Run(hook+"/"+name, func(t *testing.T) {
				testcluster.Run(t, func(t *testing.T) {
					l, broken := newHarness(t), new(atomic.Bool)
					l.edit = func(cfg *Config) { cfg.Table.Partitions = 16 }
					a, _ := l.startCounterNode("a", faulty(hook, broken, fault))
					wantCounts(t, a, 1)
					broken.Store(true)
					b, _ := l.startCounterNode("b", faulty(hook, broken, fault))
					for _, from := range []*Node{a, b} {
						_, err := increment.Call(t.Context(), from, nil, rpc.Key(keysOf(b, "b", 1)[0]), rpc.Timeout(12*time.Second))
						if wantCode(t, err, rpc.DeadlineExceeded); !rpc.NotExecuted(err) {
							t.Errorf("the call from %s may have been executed: %v", from.Name(), err)
						}
					}
					at := map[string]*Node{"Export": a, "Import": b}[hook]
					awaitWaiting(t, at, strings.ToLower(hook)+" of partition")
					l.log(at.Name()).wait(t, strings.ToLower(hook)+" failed")
					if at.Stats()["handoff_failures"] == 0 {
						t.Error("no failure is counted")
					}
					broken.Store(false)
					wantCounts(t, a, 2)
				})
			})
		}
	}
}

func TestStopReportsStateLeftBehind(t *testing.T) {
	for want, other := range map[string]func(*testing.T, *harness){
		"import of partition": func(t *testing.T, l *harness) {
			broken := new(atomic.Bool)
			l.startCounterNode("b", faulty("Import", broken, func() error { return errors.New("no") }))
			wantCounts(t, l.Node("b"), 2)
			broken.Store(true)
		},
		"without a handoff": func(t *testing.T, l *harness) {
			increment.Handle(l.start("b"), func(context.Context, *string) (*int, error) { return nil, nil })
			l.Agree()
		},
		"": func(t *testing.T, l *harness) { l.start("b") }, // it does not serve the service, so nothing is left behind
	} {
		t.Run(want, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t)
				a, _ := l.startCounterNode("a")
				wantCounts(t, a, 1)
				other(t, l)
				err := l.Stop("a")
				if want == "" && err != nil || want != "" && (!errors.Is(err, ErrStateLeft) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "wait for b")) {
					t.Errorf("Stop returned %v; want %q", err, want)
				}
				if again := a.Stop(t.Context()); again != err {
					t.Errorf("a second Stop returned %v", again)
				}
			})
		})
	}
}

// After a crash the lost partitions open empty, also if a member is still joining, or the crashed
// node is back under its name before anybody has noticed.
func TestPartitionsOpenAfterACrash(t *testing.T) {
	for _, restart := range []bool{false, true} {
		testcluster.Run(t, func(t *testing.T) {
			l := newHarness(t)
			a, _ := l.startCounterNode("a")
			l.startCounterNode("b")
			l.Agree()
			key := keysOf(a, "b", 1)[0]
			if _, err := increment.Call(t.Context(), a, nil, rpc.Key(key)); err != nil {
				t.Fatal(err)
			}
			cfg := l.config("joiner")
			cfg.Join.MinMembers = 9
			joiner := l.build(cfg)
			serveCounters(t, joiner)
			go func() { _ = joiner.Run(t.Context()) }()
			time.Sleep(time.Second)
			l.Crash("b")
			if time.Sleep(time.Millisecond); restart { // the reset of the connection has arrived
				l.startCounterNode("b")
			}
			if got, err := increment.Call(t.Context(), a, nil, rpc.Key(key), rpc.Timeout(waitTimeout)); err != nil || *got != 1 {
				t.Errorf("restart %v: %v, %v", restart, got, err)
			}
			joiner.Close()
		})
	}
}

func TestInlineCallsAreResentWhileStateMoves(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, broken := newHarness(t), new(atomic.Bool)
		a, _ := l.startCounterNode("a", faulty("Export", broken, func() error { return errors.New("no") }))
		broken.Store(true)
		b, _ := l.startCounterNode("b")
		quick := rpc.NewMethod[string, string]("tally.Quick", rpc.Inline())
		quick.Handle(b, func(context.Context, *string) (*string, error) { return new("b"), nil })
		began := time.Now()
		time.AfterFunc(time.Second, func() { broken.Store(false) })
		if _, err := quick.Call(t.Context(), a, nil, rpc.Key(keysOf(b, "b", 1)[0])); err != nil || time.Since(began) < time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestInterceptorsExitTheGoroutineOfHandoffCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		var pushes, confirms atomic.Int64
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Client = []rpc.ClientInterceptor{func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
				if call.Spec == handoff.Push.Spec() && pushes.Add(1) <= 8 || call.Spec == handoff.Confirm.Spec() && confirms.Add(1) <= 2 {
					runtime.Goexit()
				}
				return next(ctx, call)
			}}
		}
		a, _ := l.startCounterNode("a")
		wantCounts(t, a, 1)
		b, _ := l.startCounterNode("b")
		if wantCounts(t, b, 2); pushes.Load() <= 8 || confirms.Load() == 0 {
			t.Errorf("%d pushes, %d confirmations", pushes.Load(), confirms.Load())
		}
	})
}

func TestMalformedHandoffMessages(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a, _ := l.startCounterNode("a")
		b := l.start("b")
		wantCounts(t, a, 1)
		good := handoff.Header{Service: "tally", From: handoff.Process{Name: "b", Boot: coreOf(b).boot}, To: handoff.Process{Name: "a", Boot: coreOf(a).boot}}
		forged, misdirected := good, good
		forged.From.Name, misdirected.To.Boot = "c", 1
		for _, c := range []struct {
			req  handoff.PushRequest
			want rpc.Code
		}{
			{handoff.PushRequest{Header: forged}, rpc.PermissionDenied},
			{handoff.PushRequest{Header: misdirected}, rpc.FailedPrecondition},
			{handoff.PushRequest{Header: good, Chunks: []handoff.Chunk{{Partition: 1 << 20, Transfer: 1}}}, rpc.InvalidArgument},
			{handoff.PushRequest{Header: good, Chunks: []handoff.Chunk{{Partition: 1}}}, rpc.InvalidArgument},
			{handoff.PushRequest{Header: good, Chunks: []handoff.Chunk{{Partition: 1, Transfer: 1, More: true}, {Partition: 2, Transfer: 2}}}, rpc.InvalidArgument},
		} {
			s, err := handoff.Push.Open(t.Context(), b, rpc.Peer("a"))
			if err != nil {
				t.Fatal(err)
			}
			_ = s.Send(&c.req) // Recv has the reason of a failure
			_, err = s.Recv()
			wantCode(t, err, c.want)
			s.Close()
		}
		_, err := handoff.Confirm.Call(t.Context(), b, &handoff.ConfirmRequest{Header: good, Partitions: []uint32{1 << 20}}, rpc.Peer("a"))
		wantCode(t, err, rpc.InvalidArgument)
		wantCounts(t, a, 2)
	})
}
