//go:build unix

package main

import (
	"context"

	"github.com/meshnode/meshnode/rpc"
)

// In these rows, both sides have the same number of calls or items in flight, and that is also their unit.
const (
	replicas  = 3
	fanOuts   = 16 // at a time
	batchSize = 10
)

// gathers waits for all replicas if quorum is 0.
func gathers(quorum int) costFunc {
	return func(ctx context.Context, l *lab) (float64, error) {
		n, all, err := l.mesh(ctx, replicas)
		if err != nil {
			return 0, err
		}
		pages := shape{textBytes: 64}.pages()
		return l.cost(ctx, fanOuts, all.pids, func(ctx context.Context, i int) (int, error) {
			opts := []rpc.CallOption{rpc.Owners(keyOf(i), replicas), rpc.Quorum(quorum)}
			if quorum == 0 {
				opts = opts[:1]
			}
			results, err := echoPage.Gather(ctx, n, pages[i%variants], opts...)
			for _, r := range results {
				if r.Err != nil {
					return 0, r.Err
				}
			}
			return replicas, err
		})
	}
}

func callsToReplicas(ctx context.Context, l *lab) (float64, error) {
	n, all, err := l.mesh(ctx, replicas)
	if err != nil {
		return 0, err
	}
	return l.cost(ctx, fanOuts*replicas, all.pids, pageCalls(n, shape{textBytes: 64}, false))
}

func batchesOfTen(ctx context.Context, l *lab) (float64, error) {
	n, all, err := l.mesh(ctx, batchServers)
	if err != nil {
		return 0, err
	}
	return l.cost(ctx, fanOuts, all.pids, func(ctx context.Context, i int) (int, error) {
		checks := make([]check, batchSize)
		for j := range checks {
			checks[j] = check{Key: keyOf(i*batchSize + j), Hits: 1, Limit: 100}
		}
		return batchSize, sendAsBatch(ctx, n, checks)
	})
}

func callsOfBatches(ctx context.Context, l *lab) (float64, error) {
	n, all, err := l.mesh(ctx, batchServers)
	if err != nil {
		return 0, err
	}
	return l.cost(ctx, fanOuts*batchSize, all.pids, func(ctx context.Context, i int) (int, error) {
		_, err := checkOne.Call(ctx, n, &check{Key: keyOf(i), Hits: 1, Limit: 100}, rpc.Key(keyOf(i)))
		return 1, err
	})
}
