// Package checkpoint is a service whose state outlives a crash. It keeps shopping carts in memory, hands them off when their keys
// move, and writes a checkpoint of each changed partition to your database.
//
// A partition can have several copies, as during a network partition. No copy ever replaces another: they are merged. So a saved
// write is never lost. An unsaved write is lost only if the process that holds it crashes.
package checkpoint

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Add puts an item into the cart that the call's key names, and Get lists its items.
var (
	Add = rpc.NewMethod[string, struct{}]("carts.Add", rpc.Idempotent())
	Get = rpc.NewMethod[struct{}, []string]("carts.Get", rpc.Idempotent())
)

const (
	// Interval is the time between two checkpoints. A crash loses the writes since the latest one.
	Interval     = time.Second
	storeTimeout = 2 * time.Second
)

// state is one copy of a partition.
//
// Invariant: Carts has all writes of the checkpoint with Version. So it may replace that checkpoint, but no later one.
type state struct {
	Version uint64 // 0 if this copy has seen no checkpoint
	Carts   map[string][]string
	Changes uint64 // counts the changes of this copy
	Saved   uint64 // how many of those the store is known to have
}

func (p *state) isDirty() bool { return p.Saved < p.Changes }

// add reports whether the item is new.
func (p *state) add(key, item string) bool {
	if slices.Contains(p.Carts[key], item) {
		return false
	}
	p.Carts[key] = append(p.Carts[key], item)
	return true
}

// merge adds the writes of another copy. Neither the order of merges nor a repeated merge may change which items a cart has.
func (p *state) merge(other *state) {
	for key, items := range other.Carts {
		for _, item := range items {
			p.add(key, item)
		}
	}
	p.Version = max(p.Version, other.Version)
	if other.isDirty() {
		p.Changes++
	}
}

type service struct {
	store Store

	mu         sync.Mutex
	partitions map[uint32]*state // has the partition of each running call
}

// Serve registers the service on a node that has not started.
func Serve(n *node.Node, store Store) error {
	s := &service{store: store, partitions: map[uint32]*state{}}
	Add.Handle(n, s.add)
	Get.Handle(n, s.get)
	n.OnDrain(s.flush) // The last node has nobody to hand its state to.
	go s.checkpointUntil(n.Done())
	return n.OnHandoff("carts", node.Handoff{Export: s.export, Import: s.install, Drop: s.drop})
}

func (s *service) add(ctx context.Context, item *string) (*struct{}, error) {
	info, _ := rpc.InfoFrom(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.partitions[info.Partition]; p.add(info.Key(), *item) {
		p.Changes++
	}
	return nil, nil
}

func (s *service) get(ctx context.Context, _ *struct{}) (*[]string, error) {
	info, _ := rpc.InfoFrom(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	return new(slices.Clone(s.partitions[info.Partition].Carts[info.Key()])), nil
}

// install implements Handoff.Import. If it fails, the node calls it again, and the partition's calls wait.
func (s *service) install(a *node.Arrival) error {
	arrived, err := s.read(a)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partitions[a.Partition] == nil {
		s.partitions[a.Partition] = &state{Carts: map[string][]string{}}
	}
	s.partitions[a.Partition].merge(arrived)
	return nil
}

// read returns the copy that a member has sent, or else the latest checkpoint.
func (s *service) read(a *node.Arrival) (*state, error) {
	arrived := new(state)
	if a.State != nil {
		return arrived, json.NewDecoder(a.State).Decode(arrived)
	}
	ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
	defer cancel()
	found, err := s.store.Load(ctx, map[uint32]uint64{a.Partition: 0})
	if err != nil || len(found) == 0 {
		return arrived, err
	}
	return decode(found[0])
}

func decode(c Checkpoint) (*state, error) {
	saved := &state{Version: c.Version}
	if err := json.Unmarshal(c.Data, &saved.Carts); err != nil {
		return nil, fmt.Errorf("checkpoint %d of partition %d: %w", c.Version, c.Partition, err)
	}
	return saved, nil
}

func (s *service) export(partition uint32, w io.Writer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return json.NewEncoder(w).Encode(s.partitions[partition])
}

func (s *service) drop(partition uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.partitions, partition)
}

func (s *service) checkpointUntil(done <-chan struct{}) {
	for {
		select {
		case <-time.After(Interval):
			s.checkpoint(context.Background())
		case <-done:
			return
		}
	}
}

// flush returns once all writes are saved or handed off, or ctx is done.
func (s *service) flush(ctx context.Context) {
	for s.hasUnsaved() && ctx.Err() == nil {
		if !s.checkpoint(ctx) {
			time.Sleep(Interval / 10)
		}
	}
}

func (s *service) hasUnsaved() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.partitions {
		if p.isDirty() {
			return true
		}
	}
	return false
}

// checkpoint merges what other nodes have saved, and saves the changed partitions. The next checkpoint retries any failure.
func (s *service) checkpoint(ctx context.Context) (succeeded bool) {
	err := errors.Join(s.refresh(ctx), s.save(ctx))
	if err != nil {
		slog.Warn("a checkpoint has failed, and is retried", "error", err)
	}
	return err == nil
}

// refresh merges the later checkpoints into this node's copies. It includes idle partitions, whose reads would otherwise stay stale.
func (s *service) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	known := map[uint32]uint64{}
	s.mu.Lock()
	for partition, p := range s.partitions {
		known[partition] = p.Version
	}
	s.mu.Unlock()

	later, err := s.store.Load(ctx, known)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range later {
		saved, malformed := decode(c)
		if malformed != nil {
			err = malformed
		} else if p := s.partitions[c.Partition]; p != nil {
			p.merge(saved)
		}
	}
	return err
}

// save writes a checkpoint of each dirty partition, concurrently. If several writes fail, it returns one of their errors.
func (s *service) save(ctx context.Context) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	var saves sync.WaitGroup
	s.mu.Lock()
	for partition, p := range s.partitions {
		if !p.isDirty() {
			continue
		}
		data, _ := json.Marshal(p.Carts) // Strings never fail.
		next := Checkpoint{Partition: partition, Version: p.Version + 1, Data: data}
		changes := p.Changes
		saves.Go(func() {
			err := s.store.Save(ctx, next)
			s.mu.Lock()
			defer s.mu.Unlock()
			if err != nil {
				failure = err
				return
			}
			p.Version = max(p.Version, next.Version)
			p.Saved = max(p.Saved, changes)
		})
	}
	s.mu.Unlock()
	saves.Wait()
	return failure
}
