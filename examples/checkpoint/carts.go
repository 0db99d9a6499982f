// Package checkpoint is a service whose state outlives a crash. It keeps shopping carts in memory, hands them off when their keys
// move, and writes a checkpoint of each changed partition to your database.
package checkpoint

import (
	"context"
	"encoding/json"
	"errors"
	"io"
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
type state struct {
	Version Version
	Carts   map[string][]string
	IsDirty bool // it has writes that the store may lack
}

type service struct {
	store Store
	// reloading is a lock. Without it, a second claim would fence the first one's copy, with its acknowledged writes.
	reloading chan struct{}

	mu         sync.Mutex
	partitions map[uint32]*state
}

// Serve registers the service on a node that has not started.
func Serve(n *node.Node, store Store) error {
	s := &service{store: store, reloading: make(chan struct{}, 1), partitions: map[uint32]*state{}}
	Add.Handle(n, func(ctx context.Context, item *string) (*struct{}, error) {
		return nil, s.use(ctx, func(p *state, key string) {
			if !slices.Contains(p.Carts[key], *item) {
				p.Carts[key] = append(p.Carts[key], *item)
				p.Version.Sequence++
				p.IsDirty = true
			}
		})
	})
	Get.Handle(n, func(ctx context.Context, _ *struct{}) (items *[]string, _ error) {
		err := s.use(ctx, func(p *state, key string) { items = new(slices.Clone(p.Carts[key])) })
		return items, err
	})
	n.OnDrain(s.checkpoint) // The last node has nobody to hand its state to.
	go s.checkpointUntil(n.Done())
	return n.OnHandoff("carts", node.Handoff{Export: s.export, Import: s.install, Drop: s.drop})
}

// use runs f on the partition of a call. It loads that partition again if the store has rejected the previous copy.
func (s *service) use(ctx context.Context, f func(p *state, key string)) error {
	info, _ := rpc.InfoFrom(ctx)
	for {
		s.mu.Lock()
		if p := s.partitions[info.Partition]; p != nil {
			defer s.mu.Unlock()
			f(p, info.Key())
			return nil
		}
		s.mu.Unlock()
		if err := s.reload(ctx, info.Partition); err != nil {
			return rpc.Errorf(rpc.Unavailable, "loading partition %d: %v", info.Partition, err)
		}
	}
}

// reload loads a partition, unless another call has just done so.
func (s *service) reload(ctx context.Context, partition uint32) error {
	select {
	case s.reloading <- struct{}{}:
		defer func() { <-s.reloading }()
	case <-ctx.Done():
		return ctx.Err()
	}
	s.mu.Lock()
	isLoaded := s.partitions[partition] != nil
	s.mu.Unlock()
	if isLoaded {
		return nil
	}
	return s.load(ctx, partition)
}

// load claims a partition, which fences all other copies, and starts from its latest checkpoint.
func (s *service) load(ctx context.Context, partition uint32) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	generation, data, err := s.store.Claim(ctx, partition)
	if err != nil {
		return err
	}
	loaded := &state{Version: Version{Generation: generation}, Carts: map[string][]string{}}
	if data != nil {
		if err := json.Unmarshal(data, &loaded.Carts); err != nil {
			return err
		}
	}
	s.keepNewer(partition, loaded)
	return nil
}

func (s *service) keepNewer(partition uint32, p *state) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if held := s.partitions[partition]; held == nil || held.Version.Before(p.Version) {
		s.partitions[partition] = p
	}
}

// install implements Handoff.Import. If it fails, the node calls it again, and the partition's calls wait.
func (s *service) install(a *node.Arrival) error {
	if a.State == nil { // The partition is new, or its owner has crashed.
		return s.load(context.Background(), a.Partition)
	}
	var arrived *state
	if err := json.NewDecoder(a.State).Decode(&arrived); err != nil || arrived == nil {
		return err
	}
	s.keepNewer(a.Partition, arrived) // Of two copies, the store accepts only the later generation.
	return nil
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

// checkpoint saves the changed partitions. Those that fail stay dirty.
func (s *service) checkpoint(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	var saves sync.WaitGroup
	defer saves.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	for partition, p := range s.partitions {
		if p.IsDirty {
			data, _ := json.Marshal(p.Carts) // Strings never fail.
			version := p.Version
			saves.Go(func() { s.finishSave(partition, version, s.store.Save(ctx, partition, version, data)) })
		}
	}
}

func (s *service) finishSave(partition uint32, saved Version, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch p := s.partitions[partition]; {
	case p == nil || p.Version.Generation != saved.Generation:
	case errors.Is(err, ErrFenced):
		delete(s.partitions, partition)
	case err == nil && p.Version == saved:
		p.IsDirty = false
	}
}
