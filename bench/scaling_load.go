//go:build unix

package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

const (
	scalingKeys         = 2000
	scalingCallInterval = 2 * time.Millisecond // for the whole cluster
)

// scalingLoad is what the members of one scalingRun serve and call.
//
// Invariant: the n-th call writes the value n to the key n modulo scalingKeys.
type scalingLoad struct {
	workload string
	members  int

	mu           sync.Mutex
	calls        int
	acknowledged [scalingKeys]int // the highest value of each key
	running      map[string]bool  // the keys of the shard group
	ranTwice     []string
}

func newScalingLoad(workload string, members int) *scalingLoad {
	return &scalingLoad{workload: workload, members: members, running: map[string]bool{}}
}

// serve is the sim.Config.Setup, whose panic fails the start of the node.
func (l *scalingLoad) serve(i int, n *node.Node) {
	if l.workload == handoffWorkload {
		values.ServeWithHandoff(i, n)
	} else {
		values.Serve(i, n)
	}
	if l.workload != shardWorkload {
		return
	}
	group, err := shard.New(n, "jobs", l.runShardKey, shard.Quorum(l.members/2+1))
	if err != nil {
		panic(err)
	}
	keys := make([]string, scalingKeys)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	group.Set(keys)
}

func (l *scalingLoad) runShardKey(ctx context.Context, key string) error {
	l.mu.Lock()
	if l.running[key] {
		l.ranTwice = append(l.ranTwice, key)
	}
	l.running[key] = true
	l.mu.Unlock()

	<-ctx.Done()

	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.running, key)
	return nil
}

func (l *scalingLoad) awaitShardKeys(ctx context.Context) error {
	for l.workload == shardWorkload {
		l.mu.Lock()
		idle := scalingKeys - len(l.running)
		l.mu.Unlock()
		if idle == 0 {
			break
		}
		if !pause.Sleep(ctx, 10*time.Millisecond) {
			return fmt.Errorf("%d shard keys run nowhere", idle)
		}
	}
	return nil
}

// callCounts describes the calls between startCalls and its stop.
type callCounts struct {
	total, failed int
	slowest       time.Duration
}

// startCalls calls from the first members in turn, with the default timeout. stop waits for the calls in flight.
func (l *scalingLoad) startCalls(ctx context.Context, c *sim.Cluster, callers int) (stop func() callCounts) {
	var counts callCounts // guarded by l.mu
	call := func() {
		l.mu.Lock()
		l.calls++
		value := l.calls
		l.mu.Unlock()
		key := value % scalingKeys
		began := time.Now()
		_, err := values.Set.Call(context.WithoutCancel(ctx), c.Node(value%callers), &value, rpc.Key(strconv.Itoa(key)))

		l.mu.Lock()
		defer l.mu.Unlock()
		counts.total++
		counts.slowest = max(counts.slowest, time.Since(began))
		if err != nil {
			counts.failed++
		} else {
			l.acknowledged[key] = max(l.acknowledged[key], value)
		}
	}
	calling, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for pause.Sleep(calling, scalingCallInterval) {
			wg.Go(call)
		}
	})
	return func() callCounts {
		cancel()
		wg.Wait()
		return counts
	}
}

// verify checks what the workload promises while no member crashes. No call may be in flight.
func (l *scalingLoad) verify(ctx context.Context, from *node.Node) error {
	l.mu.Lock()
	acknowledged, ranTwice := l.acknowledged, l.ranTwice
	l.mu.Unlock()
	if len(ranTwice) > 0 {
		return fmt.Errorf("%d shard keys have run twice at once, such as %s", len(ranTwice), ranTwice[0])
	}
	if l.workload != handoffWorkload {
		return nil
	}
	for key, want := range acknowledged {
		got, err := values.Get.Call(ctx, from, nil, rpc.Key(strconv.Itoa(key)))
		if err != nil {
			return err
		}
		if *got < want {
			return fmt.Errorf("key %d has lost its value: got %d, want %d", key, *got, want)
		}
	}
	return nil
}
