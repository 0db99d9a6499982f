package node

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/simulation/simnet"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// countLate waits for a while, and then counts the key that it is given, if any.
var countLate = rpc.NewMethod[string, int]("tally.Late")

// lateLab is a cluster of nodes that count, and whose calls of countLate run wait first.
type lateLab struct {
	*harness
	wait func()
	hook bool // each node has an ownership hook besides its Handover
}

func (l *lateLab) join(name string, edit ...func(*Handover)) *Node {
	n := l.build(l.config(name))
	if l.hook {
		n.OnOwnership("tally", func(OwnershipChange) {})
	}
	tallied(l.t, n, edit...)
	countLate.Handle(n, func(ctx context.Context, key *string) (*int, error) {
		if l.wait(); *key == "" {
			return new(int), nil
		}
		return countUp.Call(ctx, n, nil, rpc.Key(*key))
	})
	if err := n.Start(l.t.Context()); err != nil {
		l.t.Fatal(err)
	}
	l.nodes = append(l.nodes, n)
	return n
}

// slowCall begins a call of countLate, and returns when its handler runs.
func (l *lateLab) slowCall(key, counted string) <-chan error {
	from, ended := l.nodes[0], make(chan error, 1)
	go func() {
		_, err := countLate.Call(l.t.Context(), from, &counted, rpc.Key(key), rpc.Timeout(time.Minute))
		ended <- err
	}()
	<-time.After(10 * time.Millisecond)
	return ended
}

// keyOnTheWay returns a key with these owners, one for each list of members.
func keyOnTheWay(t *testing.T, params router.Params, members [3]string, owners string) string {
	var tables []*router.Table
	for _, names := range members {
		var list []router.Member
		for _, name := range names {
			list = append(list, router.Member{Name: string(name)})
		}
		table, err := router.New(list, params)
		if err != nil {
			t.Fatal(err)
		}
		tables = append(tables, table)
	}
	for i := range 2000 {
		key, way := fmt.Sprint(i), ""
		for _, table := range tables {
			_, owner := table.Lookup(key)
			way += owner
		}
		if way == owners {
			return key
		}
	}
	t.Fatalf("no key goes the way %s", owners)
	return ""
}

// A partition waits for a slow call on its way from a to b, and the members change once more. It
// holds up no other partition, not even the one that the call needs, and keeps its state.
func TestSlowCallAndASecondChange(t *testing.T) {
	for _, c := range []struct {
		then        string // the members after the second change
		slow, other string // the owners of the call's key, and of the key that it counts
		hook        bool
	}{
		{"abcz", "abc", "zbc", false},
		{"ab", "abb", "zzb", false},
		{"abcz", "abb", "zbc", false},
		{"abcz", "abb", "zbc", true},
		{"az", "aba", "zbz", false},
	}[:testkit.Size(2, 5)] {
		for _, slow := range []time.Duration{DefaultHandoverTime * 7 / 10, time.Second}[:testkit.Size(1, 2)] {
			t.Run(fmt.Sprint(c, slow), func(t *testing.T) {
				simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
					l := &lateLab{h, func() { <-time.After(slow) }, c.hook}
					a, z := l.join("a"), l.join("z")
					agree(t, a, z)
					count(t, a, 1)
					members := [3]string{"az", "abz", c.then}
					key, other := keyOnTheWay(t, a.Table().Params(), members, c.slow), keyOnTheWay(t, a.Table().Params(), members, c.other)
					ended := l.slowCall(key, other)
					l.join("b")
					agree(t, l.nodes...)
					<-time.After(100 * time.Millisecond)
					l.change(c.then)
					began := time.Now()
					if got, err := countUp.Call(t.Context(), a, nil, rpc.Key(other)); err != nil || *got != 2 || time.Since(began) > 500*time.Millisecond {
						t.Errorf("another key: %v after %v", err, time.Since(began))
					}
					if err := await(t, "the slow call", ended); err != nil {
						t.Errorf("the slow call: %v", err)
					}
					failed := count(t, a, 2)
					if err := failed[a.Table().Partition(other)]; len(failed) != 1 || err == nil || err.Error() != "4" {
						t.Errorf("the counts that are not 2: %v", failed)
					}
				})
			})
		}
	}
}

// change lets nodes join and begin to leave, until those with these letters own the keys.
func (l *lateLab) change(names string) {
	l.nodes = slices.DeleteFunc(l.nodes, func(n *Node) bool {
		leaves := !slices.Contains([]byte(names), n.Name()[0])
		if leaves {
			go func() { _ = n.Stop(context.Background()) }()
		}
		return leaves
	})
	if len(l.nodes) < len(names) {
		l.join("c")
	}
	agree(l.t, l.nodes...)
}

// Members join and leave faster than slow calls end. No call fails, and no count is lost.
func TestSlowCallsAndManyChanges(t *testing.T) {
	for seed := range testkit.Size(2, 40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
				l := &lateLab{h, func() { <-time.After(700 * time.Millisecond) }, seed%2 == 1}
				a, random := l.join("a"), rand.New(rand.NewPCG(uint64(seed), 1))
				ctx, stop := context.WithCancel(t.Context())
				var all sync.WaitGroup
				for caller := range 16 {
					all.Go(func() { l.keepCounting(ctx, a, caller) })
				}
				for i := range 12 {
					if len(l.nodes) < 3 || len(l.nodes) < 6 && random.IntN(2) == 0 {
						l.join(fmt.Sprint("n", i))
					} else {
						at := 1 + random.IntN(len(l.nodes)-1)
						leaving := l.nodes[at]
						l.nodes = slices.Delete(l.nodes, at, at+1)
						all.Go(func() { _ = leaving.Stop(context.Background()) })
					}
					<-time.After(time.Duration(random.IntN(400)) * time.Millisecond)
				}
				<-time.After(2 * time.Second)
				stop()
				all.Wait()
			})
		})
	}
}

// keepCounting counts a key of its own by countLate until ctx ends. The slow calls run in even
// partitions and count in odd ones, so that no two wait for each other. Beside another hook,
// partitions may hold each other up, so the key is counted by a call of its own.
func (l *lateLab) keepCounting(ctx context.Context, n *Node, caller int) {
	t := l.t
	keyIn := func(name string, odd uint32) string {
		for n.Table().Partition(name)%2 != odd {
			name += "+"
		}
		return name
	}
	counted := keyIn(fmt.Sprint("counted ", caller), 1)
	countIn := func(slow rpc.CallOption) (*int, error) {
		if !l.hook {
			return countLate.Call(t.Context(), n, &counted, slow)
		}
		if _, err := countLate.Call(t.Context(), n, nil, slow, rpc.Timeout(time.Minute)); err != nil {
			return nil, err
		}
		return countUp.Call(t.Context(), n, nil, rpc.Key(counted), rpc.Timeout(time.Minute))
	}
	<-time.After(time.Duration(caller) * 40 * time.Millisecond)
	for want := 1; ctx.Err() == nil; want++ {
		got, err := countIn(rpc.Key(keyIn(fmt.Sprint(caller, " ", want), 0)))
		if err != nil {
			t.Errorf("call %d of caller %d: %v", want, caller, err)
			return
		}
		if *got != want {
			t.Errorf("caller %d counts %d, want %d", caller, *got, want)
			return
		}
	}
}

// serve lets a node take keys of the counts or not, and then lets time pass.
func (l *lateLab) serve(n *Node, serves bool, then time.Duration) {
	if err := n.SetServiceServing("tally", serves); err != nil {
		l.t.Fatal(err)
	}
	<-time.After(then)
}

// A node gains a partition that is still on its way to the former owner, and loses it again before
// it has come. It does not take itself for the holder later.
func TestGainThatNeverArrives(t *testing.T) {
	simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
		l := &lateLab{harness: h, wait: func() { <-time.After(7 * time.Second) }}
		a := l.join("a")
		count(t, a, 1)
		l.slowCall(keyOnTheWay(t, a.Table().Params(), [3]string{"a", "ab", "abc"}, "abc"), "")
		agree(t, a, l.join("b"))
		<-time.After(100 * time.Millisecond)
		c := l.join("c")
		<-time.After(maxPatience + time.Second/2)
		for i, serves := range []bool{false, true} {
			l.serve(c, serves, 2*DefaultHandoverTime)
			if failed := count(t, a, i+2); len(failed) > 0 {
				t.Errorf("c serves %v: %v", serves, failed)
			}
		}
	})
}

// A fetch whose connection breaks says again what has arrived. That does not count for partitions
// that have gone back since, and are being exported once more.
func TestOldNewsAfterABrokenConnection(t *testing.T) {
	simulated(t, "", func(t *testing.T, h *harness, network *simnet.Net) {
		l := &lateLab{harness: h, wait: func() { <-time.After(4 * time.Second) }}
		var breaks atomic.Bool
		a := l.join("a", func(h *Handover) {
			export := h.Export
			h.Export = func(p uint32, w io.Writer) error {
				if breaks.Swap(false) {
					network.Reset(network.Hosts()[0], network.Hosts()[1])
					<-time.After(200 * time.Millisecond)
				}
				return export(p, w)
			}
		})
		count(t, a, 1)
		l.slowCall(keyOnTheWay(t, a.Table().Params(), [3]string{"a", "ab", "a"}, "aba"), "")
		b := l.join("b")
		l.serve(b, true, 300*time.Millisecond)
		l.serve(b, false, 700*time.Millisecond)
		breaks.Store(true)
		l.serve(b, true, 2*DefaultHandoverTime)
		if failed := count(t, a, 2); len(failed) > 0 || breaks.Load() {
			t.Errorf("%v; the connection broke: %v", failed, !breaks.Load())
		}
	})
}

// The news that another node has a partition may come when the partition is back.
func TestLateNewsOfAnArrival(t *testing.T) {
	simulated(t, "", func(t *testing.T, l *harness, _ *simnet.Net) {
		n, counts := l.tallying("a")
		count(t, n, 1)
		m := n.routing.findSpace("tally").mover.Load()
		m.gate.shut([]uint32{7})
		m.sent[7] = receiver{"b", 1}
		if err := m.take(&Arrival{Gain: Gain{Partition: 7}}); err != nil {
			t.Fatal(err)
		}
		m.gave(receiver{"b", 1}, []uint32{7})
		if counts.of[7] == nil {
			t.Error("the partition was dropped between its Import and its first call")
		}
	})
}
