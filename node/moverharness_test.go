package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

var countUp = rpc.NewMethod[string, int]("tally.Add")

// tallies counts the calls of each key, in the memory of one node.
type tallies struct {
	mu       sync.Mutex
	of       map[uint32]map[string]int
	arrivals []Arrival
	carried  int // calls that another node passed on
}

// tallied makes a node serve the counts of its keys, and hand them over.
func tallied(t testing.TB, n *Node, edit ...func(*Handover)) *tallies {
	s := &tallies{of: map[uint32]map[string]int{}}
	h := Handover{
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
			s.of[a.Partition] = counts
			s.arrivals = append(s.arrivals, *a)
			return nil
		},
		Drop: func(p uint32) {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.of, p)
		},
	}
	for _, e := range edit {
		e(&h)
	}
	if err := n.HandOver("tally", h); err != nil {
		t.Fatal(err)
	}
	countUp.Handle(n, func(ctx context.Context, _ *string) (*int, error) {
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
		count := counts[about.Key()]
		return &count, nil
	})
	return s
}

// tallying starts a node that counts.
func (l *harness) tallying(name string, edit ...func(*Handover)) (*Node, *tallies) {
	n := l.build(l.config(name))
	s := tallied(l.t, n, edit...)
	if err := n.Start(l.t.Context()); err != nil {
		l.t.Fatal(err)
	}
	l.nodes = append(l.nodes, n)
	return n, s
}

// count counts some keys of each partition, once each, and checks that they stand at want then. It
// returns the errors by partition.
func count(t *testing.T, n *Node, want int) map[uint32]error {
	failed := map[uint32]error{}
	for i := range 2000 {
		key := fmt.Sprint(i)
		got, err := countUp.Call(t.Context(), n, nil, rpc.Key(key))
		if err == nil && *got != want {
			err = fmt.Errorf("%d", *got)
		}
		if err != nil {
			failed[n.Table().Partition(key)] = err
		}
	}
	return failed
}
