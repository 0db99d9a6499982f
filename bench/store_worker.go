//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/metrics"
	"runtime/pprof"
	"strconv"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store/postgres"
)

// stateBytes is the size of an account's encoded state, give or take the width of its counters.
const stateBytes = 100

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

// usage describes a worker. CPU is a total since its start.
type usage struct {
	CPU      time.Duration
	Heap     uint64   // live bytes at the last collection
	Memory   uint64   // bytes that the Go runtime has mapped and not released
	Lateness []uint32 // histogram.counts of the timers since the previous usage
}

var (
	accounts    = entity.New[account]("account", entity.Durable())
	update      = entity.NewMethod[struct{}, int](accounts, "Update")
	showAccount = entity.NewMethod[struct{}, account](accounts, "Show")
	arm         = entity.NewMethod[armRequest, struct{}](accounts, "Arm")
	fire        = entity.NewMethod[time.Time, struct{}](accounts, "Fire") // the request is its due time

	plainCall  = rpc.NewMethod[struct{}, struct{}]("worker.Plain")
	getUsage   = rpc.NewMethod[bool, usage]("worker.Usage") // true: collect garbage first
	setProfile = rpc.NewMethod[string, struct{}]("worker.Profile")
)

const storeClusterName = "bench-durable"

// runWorker runs a node with default settings. It prints its address, and exits when its standard
// input closes, so that it cannot outlive the benchmark.
func runWorker(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if len(args) != 3 {
		return errors.New("--worker: want a name, a seed and a database")
	}
	cfg := node.Config{Name: args[0], Cluster: storeClusterName, Logger: zerolog.New(stderr).Level(zerolog.WarnLevel)}
	if args[1] != "" {
		cfg.Seeds = []string{args[1]}
	}
	db, err := postgres.Open(ctx, postgres.Config{URL: args[2], Password: pgtest.Password, Logger: cfg.Logger})
	if err != nil {
		return err
	}
	defer db.Close()
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	defer n.Close()
	new(storeWorker).register(n, entity.NewHost(n, entity.WithStore(db)))
	if err := errors.Join(db.Ping(ctx), n.Start(ctx)); err != nil {
		return err
	}
	fmt.Fprintln(stdout, n.Addr())
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

type storeWorker struct {
	profiler profiler

	mu       sync.Mutex
	lateness histogram
}

func (w *storeWorker) register(n *node.Node, host *entity.Host) {
	update.Handle(host, func(_ *entity.Context, a *account, _ *struct{}) (*int, error) {
		if a.Updates++; a.Padding == nil {
			a.Padding = make([]byte, stateBytes-28) // the rest is field names and counters
		}
		return &a.Updates, nil
	})
	showAccount.Handle(host, func(_ *entity.Context, a *account, _ *struct{}) (*account, error) { return a, nil })
	arm.Handle(host, func(ctx *entity.Context, _ *account, r *armRequest) (*struct{}, error) {
		due := time.Now().Add(r.Delay)
		for i := range r.Count {
			if err := fire.SetTimer(ctx, strconv.Itoa(r.First+i), entity.At(due), &due); err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	fire.Handle(host, func(_ *entity.Context, a *account, due *time.Time) (*struct{}, error) {
		a.Fired++
		w.mu.Lock()
		defer w.mu.Unlock()
		w.lateness.add(time.Since(*due))
		return nil, nil
	})
	plainCall.Handle(n, func(_ context.Context, r *struct{}) (*struct{}, error) { return r, nil })
	getUsage.Handle(n, w.usage)
	setProfile.Handle(n, func(_ context.Context, path *string) (*struct{}, error) { return &struct{}{}, w.profiler.set(*path) })
}

func (w *storeWorker) usage(_ context.Context, collect *bool) (*usage, error) {
	if *collect {
		runtime.GC()
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	u := &usage{Heap: samples[0].Value.Uint64(), Memory: samples[1].Value.Uint64() - samples[2].Value.Uint64()}
	u.CPU, _ = cpuTime()
	w.mu.Lock()
	defer w.mu.Unlock()
	u.Lateness, w.lateness = append(u.Lateness, w.lateness.counts[:]...), histogram{}
	return u, nil
}

// profiler writes the CPU profiles of this process. It is not safe for concurrent use.
type profiler struct{ file *os.File }

// set completes the current profile, and starts one at path unless that is empty.
func (p *profiler) set(path string) (err error) {
	if p.file != nil {
		pprof.StopCPUProfile()
		err, p.file = p.file.Close(), nil
	}
	if err != nil || path == "" {
		return err
	}
	if p.file, err = os.Create(path); err != nil {
		return err
	}
	return pprof.StartCPUProfile(p.file)
}
