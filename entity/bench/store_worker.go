//go:build unix

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/entity/store/mongodb"
	"github.com/meshnode/meshnode/entity/store/postgres"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// stateBytes is the size of an account's encoded state, give or take the width of its counters.
const stateBytes = 100

const paddingBytes = stateBytes - 28 // the rest is field names and counters

// account is the state of a durable entity.
type account struct {
	Updates, Fired int
	Padding        []byte
}

// armRequest sets Count timers, with the names First, First+1 and so on.
type armRequest struct {
	First, Count int
	Delay        time.Duration
}

// fillRequest creates Count accounts, with the keys storedKey(First), storedKey(First+1) and so on.
type fillRequest struct{ First, Count int }

// storedKey returns keys in ascending order, as in a backup.
func storedKey(i int) string { return fmt.Sprintf("stored-%09d", i) }

// usage describes a worker. CPU is a total since its start.
type usage struct {
	CPU      time.Duration
	Heap     uint64   // live bytes at the last collection
	PeakHeap uint64   // bytes that the heap has ever mapped, which is at least its largest size
	Memory   uint64   // bytes that the Go runtime has mapped and not released
	Lateness []uint32 // histogram.counts of the timers since the previous usage
}

var (
	accounts    = entity.New[account]("account")
	update      = entity.NewMethod[struct{}, int](accounts, "Update")
	showAccount = entity.NewMethod[struct{}, account](accounts, "Show")
	arm         = entity.NewMethod[armRequest, struct{}](accounts, "Arm")
	fire        = entity.NewMethod[time.Time, struct{}](accounts, "Fire") // the request is its due time

	plainCall  = rpc.NewMethod[struct{}, struct{}]("worker.Plain")
	getUsage   = rpc.NewMethod[bool, usage]("worker.Usage") // true: collect garbage first
	fillStore  = rpc.NewMethod[fillRequest, struct{}]("worker.Fill", rpc.MethodTimeout(time.Minute))
	setProfile = rpc.NewMethod[string, struct{}]("worker.Profile")
)

const storeClusterName = "bench-durable"

// workerCommand is the process that storeCluster.startWorker starts.
func workerCommand() *cobra.Command {
	cfg := node.Config{Cluster: storeClusterName}
	var location string
	cmd := &cobra.Command{
		Use:    "worker",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Logger = zerolog.New(cmd.ErrOrStderr()).Level(zerolog.WarnLevel)
			return runWorker(cmd.Context(), cfg, location, cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&cfg.Name, "name", "", "the node's name")
	cmd.Flags().StringVar(&cfg.Bind, "bind", "", "the address to listen on")
	cmd.Flags().StringSliceVar(&cfg.Seeds, "seed", nil, "the address of a member to join")
	cmd.Flags().StringVar(&location, "store", "", "the URL of a database, or the directory of the built-in store")
	return cmd
}

// runWorker runs a node with default settings. It prints its address, and exits when its standard
// input closes, so that it cannot outlive the benchmark.
func runWorker(ctx context.Context, cfg node.Config, location string, stdout io.Writer) error {
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	defer n.Close()
	w := new(storeWorker)
	if w.store, err = openStore(ctx, n, location); err != nil {
		return err
	}
	w.register(n, entity.NewHost(n, entity.WithStore(w.store)))
	if err := n.Start(ctx); err != nil {
		return err
	}
	fmt.Fprintln(stdout, n.Addr())
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// openStore opens the built-in store if location is a directory, and otherwise a database. The store
// stays open until the process exits.
func openStore(ctx context.Context, n *node.Node, location string) (store.Store, error) {
	if filepath.IsAbs(location) {
		return builtin.Open(n, builtin.Config{Dir: location})
	}
	if strings.HasPrefix(location, "mongodb://") {
		db, err := mongodb.Open(ctx, mongodb.Config{URL: location, Logger: n.Logger()})
		if err != nil {
			return nil, err
		}
		return db, db.Init(ctx)
	}
	db, err := postgres.Open(ctx, postgres.Config{URL: location, Password: pgtest.Password, Logger: n.Logger()})
	if err != nil {
		return nil, err
	}
	return db, db.Init(ctx)
}

type storeWorker struct {
	store    store.Store
	profiler profiler

	mu       sync.Mutex
	lateness benchkit.Histogram
}

func (w *storeWorker) register(n *node.Node, host *entity.Host) {
	update.Handle(host, func(_ *entity.Context, a *account, _ *struct{}) (*int, error) {
		a.Updates++
		if a.Padding == nil {
			a.Padding = make([]byte, paddingBytes)
		}
		return &a.Updates, nil
	})
	showAccount.Handle(host, func(_ *entity.Context, a *account, _ *struct{}) (*account, error) { return a, nil })
	arm.Handle(host, func(ctx *entity.Context, _ *account, r *armRequest) (*struct{}, error) {
		due := time.Now().Add(r.Delay)
		for i := range r.Count {
			// The timer has a delay, because timerBench.burst could not move a wall time.
			if err := fire.SetTimer(ctx, strconv.Itoa(r.First+i), entity.After(r.Delay), &due); err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	fire.Handle(host, func(_ *entity.Context, a *account, due *time.Time) (*struct{}, error) {
		a.Fired++
		w.mu.Lock()
		defer w.mu.Unlock()
		w.lateness.Add(time.Since(*due))
		return nil, nil
	})
	if os.Getenv(growthEnv) != "" {
		w.registerRooms(n, host)
	}
	plainCall.Handle(n, func(_ context.Context, r *struct{}) (*struct{}, error) { return r, nil })
	getUsage.Handle(n, w.usage)
	fillStore.Handle(n, w.fill)
	setProfile.Handle(n, func(_ context.Context, path *string) (*struct{}, error) { return &struct{}{}, w.profiler.set(*path) })
}

// fill writes to the store directly. Each account starts with one update.
func (w *storeWorker) fill(ctx context.Context, r *fillRequest) (*struct{}, error) {
	state, err := rpc.Encode(nil, &account{Updates: 1, Padding: make([]byte, paddingBytes)})
	if err != nil {
		return nil, err
	}
	return w.create(ctx, accounts.Name(), r.First, r.Count, func(int) store.Change { return store.Change{Schema: 1, State: state} })
}

// create stores count entities with the keys from storedKey(first).
func (w *storeWorker) create(ctx context.Context, kind string, first, count int, contents func(i int) store.Change) (*struct{}, error) {
	txns := make([]store.Txn, count)
	for i := range txns {
		c := contents(first + i)
		c.Entity = store.EntityID{Kind: kind, Key: storedKey(first + i)}
		c.Op = store.Put
		txns[i].Changes = []store.Change{c}
	}
	outcomes, err := w.store.Commit(ctx, txns)
	for _, o := range outcomes {
		err = cmp.Or(err, o.Err)
	}
	return &struct{}{}, err
}

func (w *storeWorker) usage(_ context.Context, collect *bool) (*usage, error) {
	if *collect {
		runtime.GC()
	}
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	live := samples[0].Value.Uint64()
	mapped := samples[1].Value.Uint64()
	released := samples[2].Value.Uint64()
	u := &usage{Heap: live, Memory: mapped - released}
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	u.PeakHeap = stats.HeapSys
	u.CPU, _ = benchkit.CPUTime()
	w.mu.Lock()
	defer w.mu.Unlock()
	u.Lateness = append(u.Lateness, w.lateness.Counts[:]...)
	w.lateness = benchkit.Histogram{}
	return u, nil
}

// profiler writes the CPU profiles of this process. It is not safe for concurrent use.
type profiler struct{ file *os.File }

// set completes the current profile, and starts one at path unless that is empty.
func (p *profiler) set(path string) (err error) {
	if p.file != nil {
		pprof.StopCPUProfile()
		err = p.file.Close()
		p.file = nil
	}
	if err != nil || path == "" {
		return err
	}
	if p.file, err = os.Create(path); err != nil {
		return err
	}
	return pprof.StartCPUProfile(p.file)
}
