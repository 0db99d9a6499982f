package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// State that is much longer than one message arrives whole, at the rate that was set, also if the
// connection breaks on the way.
func TestLongStateMoves(t *testing.T) {
	t.Parallel()
	const size, rate = 200_000, 10 << 20
	l, wires := newLab(t), newWires()
	l.edit = func(cfg *Config) { cfg.Table.Partitions, cfg.Network = 64, wires }
	state := func(p uint32) []byte { return bytes.Repeat([]byte{byte(p)}, size) }
	var wrong, broken, arrived atomic.Int64
	var began atomic.Pointer[time.Time] // when the first state came
	long := func(h *Handover) {
		h.Rate = rate
		h.Export = func(p uint32, w io.Writer) error { _, err := w.Write(state(p)); return err }
		h.Import = func(a *Arrival) error {
			if a.State == nil {
				return nil
			}
			now := time.Now()
			if began.CompareAndSwap(nil, &now); arrived.Load() >= 5 && broken.Load() == 0 {
				wires.cut()
			}
			got, err := io.ReadAll(a.State)
			if err != nil {
				broken.Add(1)
				return err
			}
			if !bytes.Equal(got, state(a.Partition)) {
				wrong.Add(1)
			}
			arrived.Add(1)
			return nil
		}
	}
	a, _ := l.tallying("a", long)
	b, _ := l.tallying("b", long)
	agree(t, a, b)
	want := int64(len(a.Table().Owned("b")))
	testkit.Eventually(t, patience, "everything has arrived", func() bool { return arrived.Load() == want })
	least := time.Duration(want-1) * size * time.Second / rate
	if took := time.Since(*began.Load()); wrong.Load() > 0 || broken.Load() != 1 || took < least*9/10 {
		t.Errorf("%d of %d partitions are wrong, %d broke off, after %v; want at least %v", wrong.Load(), want, broken.Load(), took, least)
	}
}

// State moves to a member by its weight, away from one that cannot serve for a while, and back.
func TestStateFollowsService(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a, _ := l.tallying("a")
	counts := func(want int) {
		t.Helper()
		if failed := count(t, a, want); len(failed) > 0 {
			t.Fatal(want, failed)
		}
	}
	counts(1)
	l.edit = func(cfg *Config) { cfg.Weight = 3 }
	b, _ := l.tallying("b")
	agree(t, a, b)
	counts(2)
	if own, theirs := len(a.Table().Owned("a")), len(a.Table().Owned("b")); theirs < 2*own {
		t.Errorf("%d and %d partitions", own, theirs)
	}
	for i, serves := range []bool{false, true} {
		if err := b.SetServing(serves); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the tables follow", func() error {
			if owners := 1 + i; a.Table().Len() != owners || b.Table().Len() != owners {
				return fmt.Errorf("%d and %d owners", a.Table().Len(), b.Table().Len())
			}
			return nil
		})
		counts(3 + i)
	}
}

// The state that a call waits for comes before the rest.
func TestAwaitedStateComesFirst(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.edit = func(cfg *Config) { cfg.Table.Partitions = 64 }
	padded := func(h *Handover) {
		h.Rate = 1 << 19 // so that all of it takes about 6 s
		export := h.Export
		h.Export = func(p uint32, w io.Writer) error {
			if err := export(p, w); err != nil {
				return err
			}
			_, err := w.Write(bytes.Repeat([]byte{' '}, 100_000))
			return err
		}
	}
	a, _ := l.tallying("a", padded)
	if failed := count(t, a, 1); len(failed) > 0 {
		t.Fatal(failed)
	}
	b, _ := l.tallying("b", padded)
	gained := b.TableOf("tally").Owned("b")
	key := "0"
	for i := 1; b.Table().Partition(key) != gained[len(gained)-1]; i++ {
		key = fmt.Sprint(i)
	}
	if got, err := countUp.Call(t.Context(), b, nil, rpc.Key(key)); err != nil || *got != 2 {
		t.Errorf("%v, %v", got, err)
	}
	if left := b.routing.moving(rpc.ServiceID("tally")); len(left) != 1 || left[0].Partitions == 0 {
		t.Errorf("the last of %d partitions came when %+v was left", len(gained), left)
	}
}

// A handler may call another key that moves at the same time.
func TestCallsAmongMovingKeys(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	relay := rpc.NewMethod[string, int]("tally.Relay")
	start := func(name string) *Node {
		n := l.build(l.config(name))
		tallied(t, n)
		relay.Handle(n, func(ctx context.Context, to *string) (*int, error) { return countUp.Call(ctx, n, nil, rpc.Key(*to)) })
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.nodes = append(l.nodes, n)
		return n
	}
	a, stop := start("a"), make(chan struct{})
	var slowest atomic.Int64
	var callers sync.WaitGroup
	for i := range 8 {
		callers.Go(func() {
			for count := 1; ; count++ {
				select {
				case <-stop:
					return
				default:
					runtime.Gosched() // local calls never wait, and with one processor no node could join
				}
				key, at := fmt.Sprint(i), time.Now()
				got, err := relay.Call(context.Background(), a, &key, rpc.Key(fmt.Sprint(count)))
				if err != nil || *got != count {
					t.Errorf("%v, %v; want %d", got, err, count)
					return
				}
				slowest.Store(max(slowest.Load(), int64(time.Since(at))))
			}
		})
	}
	for _, name := range []string{"b", "c", "d"} {
		start(name)
		agree(t, l.nodes...)
	}
	close(stop)
	callers.Wait()
	if slowest := time.Duration(slowest.Load()); slowest > DefaultHandoverTime/4 {
		t.Errorf("a call took %v", slowest)
	}
}

// A stream to a key ends when the key moves, and can be opened again at the new owner.
func TestStreamsEndWhenTheirKeyMoves(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	watch := rpc.NewStream[string, string]("tally.Watch")
	start := func(name string) *Node {
		n := l.build(l.config(name))
		tallied(t, n)
		watch.Handle(n, func(_ context.Context, s *rpc.ServerStream[string, string]) error {
			for {
				if _, err := s.Recv(); err != nil {
					return err
				}
				if err := s.Send(&name); err != nil {
					return err
				}
			}
		})
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.nodes = append(l.nodes, n)
		return n
	}
	a := start("a")
	client, err := New(func() Config { cfg := l.config("watcher"); cfg.Observer = true; return cfg }())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	if err := client.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	asks := func(s *rpc.ClientStream[string, string]) (string, error) {
		if err := s.Send(new(string)); err != nil && err != io.EOF {
			return "", err
		}
		by, err := s.Recv()
		if err != nil {
			return "", err
		}
		return *by, nil
	}
	type open struct {
		key    string
		from   *Node
		stream *rpc.ClientStream[string, string]
	}
	var streams []open
	for i := range 20 {
		for _, from := range []*Node{a, client} {
			s, err := watch.Open(t.Context(), from, rpc.Key(fmt.Sprint(i)))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			if by, err := asks(s); by != "a" {
				t.Fatal(by, err)
			}
			streams = append(streams, open{fmt.Sprint(i), from, s})
		}
	}
	b := start("b")
	eventually(t, "agreement", func() error {
		if client.Table().Fingerprint() != b.Table().Fingerprint() || a.Table().Len() != 2 || a.Table().Fingerprint() != b.Table().Fingerprint() {
			return errors.New("tables differ")
		}
		return nil
	})
	for _, s := range streams {
		if _, owner := b.Table().Lookup(s.key); owner == "a" {
			if by, err := asks(s.stream); by != "a" {
				t.Errorf("%s: %q, %v", s.key, by, err)
			}
			continue
		}
		if _, err := s.stream.Recv(); rpc.CodeOf(err) != rpc.Unavailable || !strings.Contains(err.Error(), "moves to another node") {
			t.Errorf("%s: %v", s.key, err)
		}
		again, err := watch.Open(t.Context(), s.from, rpc.Key(s.key))
		if err != nil {
			t.Fatal(err)
		}
		if by, err := asks(again); by != "b" {
			t.Errorf("%s: %q, %v", s.key, by, err)
		}
		again.Close()
	}
}

// Counts in memory stay right while members join and leave, and no call fails.
func TestStateMovesWithKeys(t *testing.T) {
	l := newLab(t)
	first, _ := l.tallying("a")
	l.tallying("b")
	var calls, slowest atomic.Int64
	stop, callers := make(chan struct{}), sync.WaitGroup{}
	for i := range 8 {
		callers.Go(func() {
			counts := make([]int, 100)
			for at := 0; ; at++ {
				select {
				case <-stop:
					return
				default:
				}
				key, began := fmt.Sprintf("%d/%d", i, at%len(counts)), time.Now()
				got, err := countUp.Call(context.Background(), first, nil, rpc.Key(key))
				if counts[at%len(counts)]++; err != nil || *got != counts[at%len(counts)] {
					t.Errorf("%s: %v, %v; want %d", key, got, err, counts[at%len(counts)])
					return
				}
				calls.Add(1)
				slowest.Store(max(slowest.Load(), int64(time.Since(began))))
			}
		})
	}
	for _, name := range []string{"c", "d", "e"} {
		n, _ := l.tallying(name)
		testkit.Eventually(t, patience, "calls go on", func() func() bool {
			before := calls.Load()
			return func() bool { return calls.Load() > before+1000 }
		}())
		if name != "d" {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			if err := n.Stop(ctx); err != nil {
				t.Error(err)
			}
			cancel()
		}
	}
	close(stop)
	callers.Wait()
	t.Logf("%d calls; the slowest took %v", calls.Load(), time.Duration(slowest.Load()))
}
