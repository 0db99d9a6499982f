package main

import (
	"context"
	"encoding/gob"
	"errors"
	"io"
	"maps"
	"sync"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// index holds the shards of one node by partition, which is the unit of a handoff.
type index struct {
	read corpus

	mu         sync.Mutex
	partitions map[uint32]shards
}

// shards are the shards of one partition, by key.
type shards map[string]*Shard

// shard returns the shard of the call's key. It builds one that is new, or was lost in a crash.
func (x *index) shard(ctx context.Context) (*Shard, error) {
	info, _ := rpc.InfoFrom(ctx)
	key := info.Key()
	if s := x.get(info.Partition)[key]; s != nil {
		return s, nil
	}
	s, err := buildShard(key, x.read) // without the lock, so that other shards keep answering
	if err == nil {
		x.add(info.Partition, shards{key: s})
	}
	return s, err
}

func (x *index) get(partition uint32) shards {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.partitions[partition]
}

// add replaces the partition's map, so that the callers of get need no lock. All copies of a shard
// are equal, so it does not matter which one remains.
func (x *index) add(partition uint32, added shards) {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.Copy(added, x.partitions[partition])
	x.partitions[partition] = added
}

func (x *index) export(partition uint32, w io.Writer) error {
	if held := x.get(partition); held != nil {
		return gob.NewEncoder(w).Encode(held)
	}
	return nil
}

func (x *index) install(a *node.Arrival) error {
	if a.State == nil {
		return nil
	}
	arrived := shards{}
	err := gob.NewDecoder(a.State).Decode(&arrived)
	if errors.Is(err, io.EOF) { // most partitions have no shard
		return nil
	}
	if err == nil {
		x.add(a.Partition, arrived)
	}
	return err
}

func (x *index) drop(partition uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.partitions, partition)
}
