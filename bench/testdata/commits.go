package main

// "bench commits" adds this file to the command bench of both trees that it compares, because nodes of
// different versions cannot form a cluster. So it uses only what that command had in version 0.1, and starts
// from init.

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
)

func init() {
	if len(os.Args) == 6 && os.Args[1] == "measure" {
		warmUp, _ := time.ParseDuration(os.Args[3])
		window, _ := time.ParseDuration(os.Args[4])
		measureNewCluster(context.Background(), os.Args[2], warmUp, window, os.Args[5])
		os.Exit(0)
	}
}

func measureNewCluster(ctx context.Context, store string, warmUp, window time.Duration, profiles string) {
	c := &storeCluster{keys: keysOf("key-"), stderr: os.Stderr, processes: map[string]workerProcess{}}
	defer func() {
		for i := range c.cleanups {
			c.cleanups[len(c.cleanups)-1-i]()
		}
	}()
	if c.makeDir(); store == "postgres" {
		c.db = pgtest.Start(c)
	}
	c.start(ctx)
	warm := c.updates(ctx, "", durableCallers, c.keys, warmUp*5/6) // it adds a fifth
	c.profiles = profiles
	r := c.updates(ctx, store, durableCallers, c.keys, window)
	acknowledged := int64(len(c.keys)) + warm.updates + r.updates
	if applied := c.total(ctx, func(a *account) int { return a.Updates }); applied != acknowledged {
		c.Fatalf("%d updates were acknowledged, but %d applied", acknowledged, applied)
	}
	fmt.Printf("%f %d %d %d\n", r.rate, r.p50, r.p99, r.cpu)
}
