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

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// storeCluster is a set of worker processes, and an observer in this process that calls them. They
// use a PostgreSQL server with default settings if db is set, MongoDB if mongo is, or the built-in store.
//
// It is also the testing.TB that package pgtest needs. Its methods report an error by Fatal, which
// panics, so only the goroutine of withCluster may call them.
type storeCluster struct {
	testing.TB // nil; pgtest uses only the methods that are defined here

	db        *pgtest.Server
	mongo     *mongotest.Cluster
	dir       string // holds the data directories of the built-in store and of etcd
	stderr    io.Writer
	n         *node.Node
	workers   []string // the names of those that run
	processes map[string]workerProcess
	keys      []string
	profiles  string // a directory, or empty
	profiler  profiler
	cleanups  []func()
}

// workerProcess is the latest process of a worker. The next one has the same address.
type workerProcess struct {
	cmd  *exec.Cmd
	addr string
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

func (c *storeCluster) close() {
	for _, f := range slices.Backward(c.cleanups) {
		f()
	}
}

// newStoreCluster returns a cluster that has started nothing yet.
func newStoreCluster(keys []string, profiles string, stderr io.Writer) *storeCluster {
	return &storeCluster{keys: keys, profiles: profiles, stderr: stderr, processes: map[string]workerProcess{}}
}

// withCluster gives measure a new storeCluster, and closes it afterwards. It turns a call of Fatal
// into an error.
func withCluster(measure func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer)) benchkit.RunFunc {
	return func(ctx context.Context, o benchkit.Options, stdout, stderr io.Writer) (err error) {
		c := newStoreCluster(keysOf("key-"), o.Profile, stderr)
		defer func() {
			c.close()
			switch p := recover().(type) {
			case nil:
			case fatal:
				err = p.error
			default:
				panic(p)
			}
		}()
		measure(ctx, c, o, stdout)
		return nil
	}
}

// startOnPostgres starts a database and the nodes, and describes them.
func (c *storeCluster) startOnPostgres(ctx context.Context, out io.Writer) {
	c.db = pgtest.Start(c)
	c.start(ctx)
	fmt.Fprintf(out, "PostgreSQL %s, fsync %s; %d node processes, %d entities with states of %d bytes\n",
		c.db.Query("SHOW server_version"), c.db.Query("SHOW fsync"), len(c.workers), len(c.keys), stateBytes)
}

// startNodes starts three workers and the observer.
func (c *storeCluster) startNodes(ctx context.Context) {
	for _, name := range []string{"node-1", "node-2", "node-3"} {
		c.startWorker(name)
	}
	n, err := node.New(node.Config{
		Name:     "callers",
		Cluster:  storeClusterName,
		Seeds:    []string{c.processes["node-1"].addr},
		Observer: true,
	})
	c.check(err)
	c.n = n
	c.Cleanup(n.Close)
	joining, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c.check(n.Start(joining))
	for n.TableOf(accounts.Name()).Len() < len(c.workers) {
		c.sleep(joining, 10*time.Millisecond)
	}
	if c.db == nil && c.mongo == nil {
		_, err := admin.StoreInit.Call(joining, n, nil, rpc.Peer(c.workers[0]))
		c.check(err)
		c.awaitVoters(joining)
	}
}

// start starts the nodes, and creates the entities.
func (c *storeCluster) start(ctx context.Context) {
	c.startNodes(ctx)
	c.eachKey(ctx, func(ctx context.Context, key string) error {
		_, err := update.Call(ctx, c.n, key, nil)
		return err
	})
}

// startWorker starts a worker, or restarts one that was killed, and waits until it has joined.
func (c *storeCluster) startWorker(name string) {
	self, err := os.Executable()
	c.check(err)
	location := filepath.Join(c.dir, name)
	if c.db != nil {
		location = c.db.URL()
	} else if c.mongo != nil {
		location = c.mongo.URL()
	}
	addr := c.processes[name].addr
	seed := ""
	if len(c.workers) > 0 {
		seed = c.processes[c.workers[0]].addr
	}
	cmd := exec.Command(self, "worker", "--name", name, "--bind", addr, "--seed", seed, "--store", location)
	if _, err := fmt.Fscanln(c.startProcess(cmd), &addr); err != nil {
		c.Fatalf("%s did not start: %v", name, err)
	}
	c.workers = append(c.workers, name)
	c.processes[name] = workerProcess{cmd, addr}
}

func (c *storeCluster) killWorker(name string) {
	cmd := c.processes[name].cmd
	c.check(cmd.Process.Kill())
	_ = cmd.Wait() // reports the signal
	c.workers = slices.DeleteFunc(c.workers, func(worker string) bool { return worker == name })
}

// startProcess starts cmd with a standard input that stays open, and returns its standard output.
func (c *storeCluster) startProcess(cmd *exec.Cmd) io.Reader {
	cmd.Stderr = c.stderr
	_, err := cmd.StdinPipe()
	c.check(err)
	out, err := cmd.StdoutPipe()
	c.check(err)
	c.check(cmd.Start())
	c.killOnClose(cmd)
	return out
}

func (c *storeCluster) killOnClose(cmd *exec.Cmd) {
	c.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	})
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
func (c *storeCluster) usage(ctx context.Context, collect bool, h *benchkit.Histogram) (all []*usage) {
	for _, name := range c.workers {
		u, err := getUsage.Call(ctx, c.n, &collect, rpc.Peer(name))
		c.check(err)
		for i, n := range u.Lateness {
			h.Counts[i] += n
			h.Total += uint64(n)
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

const (
	entityKeys    = 10_000
	entityCallers = 64 // concurrent calls
)

// keysOf returns the keys of the entities.
func keysOf(kind string) []string {
	keys := make([]string, entityKeys)
	for i := range keys {
		keys[i] = fmt.Sprint(kind, i)
	}
	return keys
}
