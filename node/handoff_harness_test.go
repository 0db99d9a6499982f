package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

var increment = rpc.NewMethod[string, int]("tally.Add")

// counterStore counts the calls of each key, in the memory of one node. A merge adds up the counts,
// so a copy that is imported twice shows.
type counterStore struct {
	mu      sync.Mutex
	of      map[uint32]map[string]int
	carried int // calls that another node passed on
}

func (s *counterStore) handoff(t testing.TB) Handoff {
	return Handoff{
		Export: func(p uint32, w io.Writer) error {
			s.mu.Lock()
			defer s.mu.Unlock()
			return json.NewEncoder(w).Encode(s.of[p])
		},
		Import: func(a *Arrival) error {
			counts := map[string]int{}
			if a.State != nil {
				if err := json.NewDecoder(a.State).Decode(&counts); err != nil {
					return err
				}
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			if held := s.of[a.Partition] != nil; held != a.Merge {
				t.Errorf("partition %d: Merge is %v, but held is %v", a.Partition, a.Merge, held)
			}
			for key, own := range s.of[a.Partition] {
				if counts[key] != 0 {
					a.Conflicts++
				}
				counts[key] += own
			}
			s.of[a.Partition] = counts
			return nil
		},
		Drop: func(p uint32) {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.of, p)
		},
	}
}

// serveCounters makes a node serve the counts of its keys, and hand them off.
func serveCounters(t testing.TB, n *Node, edit ...func(*Handoff)) *counterStore {
	s := &counterStore{of: map[uint32]map[string]int{}}
	h := s.handoff(t)
	for _, e := range edit {
		e(&h)
	}
	if err := n.OnHandoff("tally", h); err != nil {
		t.Fatal(err)
	}
	increment.Handle(n, func(ctx context.Context, _ *string) (*int, error) {
		about, _ := rpc.InfoFrom(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		counts := s.of[about.Partition]
		if counts == nil {
			return nil, fmt.Errorf("node %s serves partition %d without its state", n.Name(), about.Partition)
		}
		if about.Peer != "" {
			s.carried++
		}
		counts[about.Key()]++
		return new(counts[about.Key()]), nil
	})
	return s
}

// startCounterNode starts a node that counts.
func (l *harness) startCounterNode(name string, edit ...func(*Handoff)) (*Node, *counterStore) {
	l.t.Helper()
	n := l.build(l.config(name))
	s := serveCounters(l.t, n, edit...)
	if err := l.Launch(n); err != nil {
		l.t.Fatal(err)
	}
	l.nodes = append(l.nodes, n)
	return n, s
}

// counterKeys is how many keys wantCounts calls.
const counterKeys = 500

// wantCounts counts each key once, and fails unless all then stand at want.
func wantCounts(t *testing.T, n *Node, want int) {
	t.Helper()
	for i := range counterKeys {
		if got, err := increment.Call(t.Context(), n, nil, rpc.Key(fmt.Sprint(i)), rpc.Timeout(waitTimeout)); err != nil {
			t.Fatalf("key %d: %v", i, err)
		} else if *got != want {
			t.Fatalf("key %d stands at %d; want %d", i, *got, want)
		}
	}
}

// awaitWaiting waits until the text of a node's handoff waits contains want.
func awaitWaiting(t *testing.T, n *Node, want string) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, "the handoff waits", func() error {
		reply, err := adminrpc.Ring.Call(t.Context(), n, &adminrpc.RingRequest{}, rpc.Peer(n.Name()))
		if err == nil && !strings.Contains(fmt.Sprint(reply.Waiting), want) {
			err = fmt.Errorf("%s has %v; want %q", n.Name(), reply.Waiting, want)
		}
		return err
	})
}
