//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// storeCluster is a PostgreSQL server with default settings, three worker processes, and an observer
// in this process that calls them.
//
// It is also the testing.TB that package pgtest needs. Its methods report an error by Fatal, which
// panics, so only the goroutine of runStore may call them.
type storeCluster struct {
	testing.TB // nil; pgtest uses only the methods that are defined here

	db       *pgtest.Server
	n        *node.Node
	workers  []string
	keys     []string
	profiles string // a directory, or empty
	profiler profiler
	cleanups []func()
}

// fatal is the value of the panic that aborts a benchmark.
type fatal struct{ error }

// Helper implements testing.TB.
func (c *storeCluster) Helper() {}

// Cleanup implements testing.TB.
func (c *storeCluster) Cleanup(f func()) { c.cleanups = append(c.cleanups, f) }

// Fatal implements testing.TB.
func (c *storeCluster) Fatal(args ...any) { c.Fatalf("%s", fmt.Sprint(args...)) }

// Fatalf implements testing.TB.
func (c *storeCluster) Fatalf(format string, args ...any) { panic(fatal{fmt.Errorf(format, args...)}) }

func (c *storeCluster) check(err error) {
	if err != nil {
		panic(fatal{err})
	}
}

// runStore runs --durable, --timers or --worker.
func runStore(ctx context.Context, o options, stdout, stderr io.Writer) (err error) {
	if o.worker != nil {
		return runWorker(ctx, o.worker, stdout, stderr)
	}
	c := &storeCluster{keys: keysOf("key-"), profiles: o.profile}
	defer func() {
		for _, f := range slices.Backward(c.cleanups) {
			f()
		}
		switch p := recover().(type) {
		case nil:
		case fatal:
			err = p.error
		default:
			panic(p)
		}
	}()
	c.start(ctx, stderr)
	fmt.Fprintf(stdout, "PostgreSQL %s, fsync %s; %d node processes, %d entities with states of %d bytes\n",
		c.db.Query("SHOW server_version"), c.db.Query("SHOW fsync"), len(c.workers), len(c.keys), stateBytes)
	if o.durable {
		c.runDurable(ctx, o, stdout)
	} else {
		c.runTimers(ctx, o, stdout)
	}
	return nil
}

func (c *storeCluster) start(ctx context.Context, stderr io.Writer) {
	c.db = pgtest.Start(c)
	seed := c.startWorker("", stderr)
	c.startWorker(seed, stderr)
	c.startWorker(seed, stderr)
	n, err := node.New(node.Config{Name: "callers", Cluster: storeClusterName, Seeds: []string{seed}, Observer: true})
	c.check(err)
	c.n = n
	c.Cleanup(n.Close)
	joining, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c.check(n.Start(joining))
	for n.TableOf(accounts.Name()).Len() < len(c.workers) {
		c.sleep(joining, 10*time.Millisecond)
	}
	c.eachKey(ctx, func(ctx context.Context, key string) error {
		_, err := update.Call(ctx, n, key, nil)
		return err
	})
}

// startWorker starts a worker process and returns its address.
func (c *storeCluster) startWorker(seed string, stderr io.Writer) (addr string) {
	self, err := os.Executable()
	c.check(err)
	name := fmt.Sprint("node-", len(c.workers)+1)
	cmd := exec.Command(self, "--worker="+name, "--worker="+seed, "--worker="+c.db.URL())
	cmd.Stderr = stderr
	_, err = cmd.StdinPipe() // stays open until Wait
	c.check(err)
	out, err := cmd.StdoutPipe()
	c.check(err)
	c.check(cmd.Start())
	c.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	if _, err := fmt.Fscanln(out, &addr); err != nil {
		c.Fatalf("%s did not start: %v", name, err)
	}
	c.workers = append(c.workers, name)
	return addr
}

func (c *storeCluster) sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
		c.check(context.Cause(ctx))
	}
}

// eachKey calls f for every key, from entityCallers goroutines.
func (c *storeCluster) eachKey(ctx context.Context, f func(ctx context.Context, key string) error) {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(entityCallers)
	for _, key := range c.keys {
		g.Go(func() error { return f(ctx, key) })
	}
	c.check(g.Wait())
}

// usage returns the usage of each worker, and adds the lateness of their timers to h.
func (c *storeCluster) usage(ctx context.Context, collect bool, h *histogram) (all []*usage) {
	for _, name := range c.workers {
		u, err := getUsage.Call(ctx, c.n, &collect, rpc.Peer(name))
		c.check(err)
		for i, n := range u.Lateness {
			h.counts[i] += n
			h.total += uint64(n)
		}
		all = append(all, u)
	}
	return all
}

// profile starts a CPU profile of each process, if --profile is set. A later profile of the same
// phase replaces it.
func (c *storeCluster) profile(ctx context.Context, phase string) (stop func()) {
	if c.profiles == "" {
		return func() {}
	}
	c.check(os.MkdirAll(c.profiles, 0o755))
	set := func(path func(process string) string) {
		for _, name := range c.workers {
			_, err := setProfile.Call(ctx, c.n, new(path(name)), rpc.Peer(name))
			c.check(err)
		}
		c.check(c.profiler.set(path(c.n.Name())))
	}
	set(func(process string) string { return filepath.Join(c.profiles, phase+"-"+process+".pprof") })
	return func() { set(func(string) string { return "" }) }
}

// total returns the sum of a field over the states of all entities.
func (c *storeCluster) total(ctx context.Context, field func(*account) int) int64 {
	var sum atomic.Int64
	c.eachKey(ctx, func(ctx context.Context, key string) error {
		a, err := showAccount.Call(ctx, c.n, key, nil)
		if err == nil {
			sum.Add(int64(field(a)))
		}
		return err
	})
	return sum.Load()
}
