//go:build process && linux

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
)

// server is one member with the service.
type server struct {
	n    *node.Node
	work time.Duration
	lost *losses

	mu  sync.Mutex
	out *os.File // IDs of executed calls that are not idempotent
}

// serve runs a member until SIGTERM.
func serve(cfg node.Config, o options) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	s := &server{n: n, work: o.work, lost: &losses{grace: o.moveGrace, changed: make(chan struct{})}}
	n.OnOwnership("chaos", s.lost.update)
	if o.executed != "" {
		if s.out, err = os.OpenFile(o.executed, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600); err != nil {
			return err
		}
		defer s.out.Close()
	}
	safe, once := methods(0)
	safe.Handle(n, s.handle)
	once.Handle(n, func(ctx context.Context, req *Request) (*Reply, error) {
		if err := s.recordExecution(req.ID); err != nil {
			return nil, err
		}
		return s.handle(ctx, req)
	})
	switch o.values {
	case "plain":
		values.Serve(0, n)
		values.ServePool(0, n)
	case "handoff":
		values.ServeWithHandoff(0, n)
	case "stateful":
		values.ServeWithHandoff(0, n)
		if err := runJobs(n); err != nil {
			return err
		}
	case "stuck":
		if err := serveStuck(n); err != nil {
			return err
		}
	}
	return n.Run(ctx)
}

// serveStuck serves package values with a handoff that hangs once the node is stopping.
func serveStuck(n *node.Node) error {
	values.Serve(0, n)
	export := func(uint32, io.Writer) error {
		select {
		case <-n.Stopping():
			fmt.Fprintln(os.Stderr, "an export is stuck")
			<-n.Done()
		default:
		}
		return nil
	}
	return n.OnHandoff("values", node.Handoff{Export: export, Import: func(*node.Arrival) error { return nil }})
}

// runJobs runs a shard group of 200 keys, and serves the number of those that run here.
func runJobs(n *node.Node) error {
	var running atomic.Int64
	rpc.NewMethod[struct{}, int64]("jobstats.Count").Handle(n, func(context.Context, *struct{}) (*int64, error) {
		return new(running.Load()), nil
	})
	group, err := shard.New(n, "jobs", func(ctx context.Context, _ string) error {
		running.Add(1)
		defer running.Add(-1)
		<-ctx.Done()
		return nil
	})
	if err != nil {
		return err
	}
	keys := make([]string, 200)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	group.Set(keys)
	return nil
}

// recordExecution appends a call's ID to the file of executed calls.
func (s *server) recordExecution(id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := fmt.Fprintln(s.out, id)
	return err
}

func (s *server) handle(ctx context.Context, req *Request) (*Reply, error) {
	info, _ := rpc.InfoFrom(ctx)
	owned := info.Keyed && !info.Failover && s.owns(ctx, info.Partition)
	if s.work > 0 {
		select {
		case <-time.After(s.work):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return &Reply{Node: s.n.Name(), Key: req.Key, Owned: owned, Failover: info.Failover}, nil
}

// owns reports whether this member owns a partition by its own table. It also returns true if the
// member lost the partition so recently that the call may have been admitted before.
func (s *server) owns(ctx context.Context, partition uint32) bool {
	ctx, cancel := context.WithTimeout(ctx, s.lost.grace)
	defer cancel()
	for {
		if s.n.ClusterTable().Owner(partition) == s.n.Name() {
			return true
		}
		late, changed := s.lost.recently(partition)
		if late {
			return true
		}
		select { // the ownership hook may not have run yet
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// losses records when this member lost each partition.
//
// Invariant: each change of the table closes and replaces changed.
type losses struct {
	// grace is how long after losing a partition a member may still start a call that it admitted
	// under the previous table.
	grace time.Duration

	mu      sync.Mutex
	at      map[uint32]time.Time
	changed chan struct{}
}

// update is the node's ownership hook.
func (l *losses) update(c node.OwnershipChange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for partition, at := range l.at {
		if now.Sub(at) > l.grace {
			delete(l.at, partition)
		}
	}
	if l.at == nil {
		l.at = make(map[uint32]time.Time)
	}
	for _, m := range c.Lost {
		l.at[m.Partition] = now
	}
	close(l.changed)
	l.changed = make(chan struct{})
}

// recently reports whether the partition was lost within the grace period. It also returns a channel that
// is closed at the next table change.
func (l *losses) recently(partition uint32) (bool, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, ok := l.at[partition]
	return ok && time.Since(at) < l.grace, l.changed
}
