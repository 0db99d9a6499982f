package limiter

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Request asks for a token from the bucket of a key.
type Request struct {
	Key string
	Limit
}

// Batched takes tokens for many keys with one request to each owner. Its buckets are in memory, without entities.
var Batched = rpc.NewBatchMethod[Request, bool]("buckets.Take", func(r *Request) string { return r.Key })

// buckets has the buckets of one node, by partition, because that is the unit of a handoff.
type buckets struct {
	mu         sync.Mutex
	partitions map[uint32]map[string]Bucket
}

// ServeBatched serves Batched, and moves the buckets with their keys.
func ServeBatched(n *node.Node) error {
	b := &buckets{partitions: map[uint32]map[string]Bucket{}}
	Batched.Handle(n, b.take)
	go b.expire(n.Done())
	return n.OnHandoff("buckets", node.Handoff{Export: b.export, Import: b.install, Drop: b.drop})
}

func (b *buckets) take(_ context.Context, items []rpc.Item[Request]) []rpc.Result[bool] {
	b.mu.Lock()
	defer b.mu.Unlock()
	results := make([]rpc.Result[bool], len(items))
	for i, item := range items {
		bucket := b.partitions[item.Partition][item.Key]
		results[i].Reply, results[i].Err = bucket.take(&item.Req.Limit)
		b.storeLocked(item.Partition, item.Key, bucket)
	}
	return results
}

// storeLocked keeps the emptier of two buckets, which also merges the copies after a network partition.
func (b *buckets) storeLocked(partition uint32, key string, bucket Bucket) {
	if b.partitions[partition] == nil {
		b.partitions[partition] = map[string]Bucket{}
	}
	if bucket.FullAt > b.partitions[partition][key].FullAt {
		b.partitions[partition][key] = bucket
	}
}

// expire forgets the buckets that are full again.
func (b *buckets) expire(done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case now := <-time.After(time.Minute):
			b.mu.Lock()
			for _, partition := range b.partitions {
				maps.DeleteFunc(partition, func(_ string, bucket Bucket) bool { return bucket.FullAt < now.UnixMicro() })
			}
			b.mu.Unlock()
		}
	}
}

func (b *buckets) export(partition uint32, w io.Writer) error {
	b.mu.Lock()
	copied := maps.Clone(b.partitions[partition])
	b.mu.Unlock()
	return json.NewEncoder(w).Encode(copied)
}

func (b *buckets) install(a *node.Arrival) error {
	if a.State == nil {
		return nil
	}
	var arrived map[string]Bucket
	if err := json.NewDecoder(a.State).Decode(&arrived); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for key, bucket := range arrived {
		b.storeLocked(a.Partition, key, bucket)
	}
	return nil
}

func (b *buckets) drop(partition uint32) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.partitions, partition)
}
