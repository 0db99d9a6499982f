package simcmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/report"
	"github.com/meshnode/meshnode/sim/scenario"
)

const simFuzzLong = `Searches for bugs in meshnode itself. It generates random scenarios, each a small
cluster under load with one to eight faults, and runs them on one process per CPU until
an invariant breaks. It then minimizes the failing scenario and writes it to a file that
'meshnode sim FILE' can run. Every fourth scenario checks that in-memory entities keep
their state across handoffs.

Every fifth scenario, or each with --mesh, checks what plain keyed calls promise: ordered
writes, epochs, handoffs and followed streams, while links stay cut and nodes stall or crash.

Every tenth scenario, or each with --shop, runs a shop that uses all features at once:
transactions, indexes, messages, timers, workflows, live queries and end users. Its faults
overlap with deploys, restores and spikes of load. With -o json, "overlaps" counts how often
each pair of those has met.

A scenario can fail intermittently, because the order of simultaneous events varies. The
search keeps such a scenario but continues to look for one that fails every time.

Calls account for most of the run time. With --set workload.rate=0 the search covers
only joining and recovery, in several times as many scenarios.

The exit status is 1 if an invariant broke.`

type fuzzFlags struct {
	runs    int
	minutes float64
	seed    uint64
	out     string
	workers int
	set     []string
	shop    bool
	mesh    bool
}

func (f *fuzzFlags) generate(seed uint64) (*scenario.Scenario, error) {
	s := scenario.Random(seed)
	if f.shop {
		s = scenario.RandomShop(seed)
	} else if f.mesh {
		s = scenario.RandomMesh(seed)
	}
	if len(f.set) == 0 {
		return s, nil
	}
	var text bytes.Buffer
	if err := s.Write(&text); err != nil {
		return nil, err
	}
	s, err := scenario.ParseWith(text.Bytes(), f.set)
	if err != nil {
		return nil, cli.Usagef("%w", err)
	}
	return s, nil
}

func newSimFuzz(a *cli.App) *cobra.Command {
	f := fuzzFlags{}
	cmd := &cobra.Command{
		Use:   "fuzz",
		Short: "Search for scenarios that break an invariant",
		Long:  simFuzzLong,
		Example: `  meshnode sim fuzz --runs 1000 --minutes 5
  meshnode sim fuzz --seed 20000 --out found.yaml
  meshnode sim fuzz --shop --runs 300 --minutes 20
  meshnode sim fuzz --set workload.rate=0`,
		Args: cli.NoArgs,
		RunE: cli.Action(func(ctx context.Context, _ *cobra.Command, _ []string) error { return runFuzz(ctx, a, &f) }),
	}
	flags := cmd.Flags()
	flags.IntVar(&f.runs, "runs", 1000, "run at most `n` scenarios")
	flags.Float64Var(&f.minutes, "minutes", 5, "stop after this many `minutes`")
	flags.Uint64Var(&f.seed, "seed", 1, "first `seed`; each further scenario uses the next one")
	flags.StringVar(&f.out, "out", "", "write the minimized failing scenario to `file`; defaults to sim-fuzz-SEED.yaml")
	flags.IntVar(&f.workers, "workers", 0, "number of worker `processes`; 0 uses one per CPU")
	flags.StringArrayVar(&f.set, "set", nil, "override a setting of every scenario as `path=value`; repeatable")
	flags.BoolVar(&f.shop, "shop", false, "run only scenarios of the shop, which uses all features at once")
	flags.BoolVar(&f.mesh, "mesh", false, "run only scenarios of plain keyed calls under lasting faults")
	cmd.MarkFlagsMutuallyExclusive("shop", "mesh")
	a.OutputFlag(cmd)
	return cmd
}

type fuzzJSON struct {
	Runs     int                  `json:"runs"`
	WallS    float64              `json:"wall_s"`
	VirtualS float64              `json:"virtual_s"`
	Broken   []scenario.Violation `json:"broken"`
	Seed     uint64               `json:"seed,omitempty"` // of the scenario that broke an invariant
	Faults   int                  `json:"faults"`         // faults left after shrinking
	Again    int                  `json:"again"`          // number of reruns that reproduced the violation
	File     string               `json:"file,omitempty"`
	Overlaps *scenario.Overlaps   `json:"overlaps,omitempty"` // nil if the shop has not run
}

func runFuzz(ctx context.Context, a *cli.App, f *fuzzFlags) error {
	f.workers = cmp.Or(f.workers, runtime.GOMAXPROCS(0))
	if f.runs < 1 || f.minutes <= 0 || f.workers < 1 {
		return cli.Usagef("--runs, --minutes and --workers must be above 0")
	}
	pool, err := startWorkers(a, f.workers)
	if err != nil {
		return err
	}
	defer pool.close()
	began := time.Now()
	var state searchState
	s, r, err := searchReproducible(ctx, a, pool, f, &state)
	if err != nil {
		return err
	}
	render.Progress(a.Stderr, "")
	out := fuzzJSON{Runs: state.runs, VirtualS: state.virtual.Seconds(), Broken: []scenario.Violation{}, Overlaps: state.overlaps}
	if r != nil {
		s, r = shrink(ctx, a, pool, s, r)
		out.Broken = r.Broken
		out.Seed = s.Seed
		out.Faults = len(s.Timeline)
		out.Again = countReproductions(ctx, pool, s, r.Broken[0].Invariant)
		out.File = cmp.Or(f.out, fmt.Sprintf("sim-fuzz-%d.yaml", s.Seed))
		if err := writeScenario(out.File, s, r); err != nil {
			return err
		}
		r.Replay = "meshnode sim " + render.ShellQuote(out.File)
	}
	out.WallS = time.Since(began).Seconds()
	return showFuzz(a, &out, r)
}

func showFuzz(a *cli.App, out *fuzzJSON, r *scenario.Result) error {
	total := fmt.Sprintf("%s, %.0f s of virtual time in %.0f s (%.0f times real time)",
		render.Plural(out.Runs, "scenario", "scenarios"), out.VirtualS, out.WallS, out.VirtualS/max(out.WallS, 1e-9))
	if out.Overlaps != nil {
		total += "\n" + out.Overlaps.String()
	}
	if r == nil {
		return a.Print(out, total, "all invariants held in all of them")
	}
	err := a.Print(out, total,
		fmt.Sprintf("seed %d broke %s; with %s left: %s", out.Seed, out.Broken[0].Invariant, render.Plural(out.Faults, "fault", "faults"), out.File),
		fmt.Sprintf("it broke in %d of %d more runs", out.Again, reruns), "")
	if err == nil && !a.JSON() {
		err = report.Text(a.Stdout, r, 100)
	}
	if err != nil {
		return err
	}
	return &cli.Failure{Code: rpc.Internal, Logged: !a.JSON(), Err: fmt.Errorf("seed %d broke %s", out.Seed, out.Broken[0].Invariant)}
}

// writeScenario names s after its seed, describes r's first violation in it, and writes it to path.
func writeScenario(path string, s *scenario.Scenario, r *scenario.Result) error {
	s.Name = "found-" + fmt.Sprint(s.Seed)
	s.Story = fmt.Sprintf("Found by meshnode sim fuzz with seed %d. It breaks %s: %s", s.Seed, r.Broken[0].Invariant, render.OneLine(r.Broken[0].Detail))
	var b bytes.Buffer
	if err := s.Write(&b); err != nil {
		return err
	}
	return os.WriteFile(path, b.Bytes(), 0o644)
}

// searchState accumulates progress across calls of search.
type searchState struct {
	started  atomic.Int64 // number of scenarios started
	runs     int
	virtual  time.Duration
	found    []violation // violations that have not been rerun yet
	overlaps *scenario.Overlaps
}

func (state *searchState) count(s *scenario.Scenario, r *scenario.Result) {
	state.runs++
	state.virtual += time.Duration(r.VirtualS * float64(time.Second))
	if s.Workload.Shop > 0 {
		state.overlaps = cmp.Or(state.overlaps, scenario.NewOverlaps())
		state.overlaps.Add(r.Faults)
	}
}

type violation struct {
	scenario *scenario.Scenario
	result   *scenario.Result
}

// reruns is how often a failing scenario is repeated to measure its reproducibility. maxCandidates
// limits how many failing scenarios are compared.
const (
	reruns        = 5
	maxCandidates = 6
)

// searchReproducible searches for a scenario that breaks an invariant in every rerun. If it reaches
// maxCandidates or the search limits first, it returns the most reproducible one. The scenario and
// result are nil if no invariant broke.
func searchReproducible(ctx context.Context, a *cli.App, pool *workerPool, f *fuzzFlags, state *searchState) (s *scenario.Scenario, r *scenario.Result, err error) {
	limited, cancel := context.WithTimeout(ctx, time.Duration(f.minutes*float64(time.Minute)))
	defer cancel()
	for best, tried := -1, 0; best < reruns && tried < maxCandidates; tried++ {
		if len(state.found) == 0 {
			err = search(limited, a, pool, f, state)
		}
		if len(state.found) == 0 {
			break
		}
		next := state.found[0]
		state.found = state.found[1:]
		if again := countReproductions(ctx, pool, next.scenario, next.result.Broken[0].Invariant); again > best {
			s = next.scenario
			r = next.result
			best = again
		}
	}
	if s != nil {
		err = nil // report the violation even if the search then failed
	}
	return s, r, err
}

func countReproductions(ctx context.Context, pool *workerPool, s *scenario.Scenario, invariant string) int {
	var (
		broke atomic.Int64
		all   sync.WaitGroup
	)
	for range reruns {
		all.Go(func() {
			if r, err := pool.run(ctx, s); err == nil && r.Violated(invariant) {
				broke.Add(1)
			}
		})
	}
	all.Wait()
	return int(broke.Load())
}

// search runs random scenarios until one breaks an invariant or a limit is reached. It resumes from
// state and updates it.
func search(ctx context.Context, a *cli.App, pool *workerPool, f *fuzzFlags, state *searchState) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var (
		mu     sync.Mutex
		failed error
		all    sync.WaitGroup
	)
	for range f.workers {
		all.Go(func() {
			for ctx.Err() == nil {
				k := state.started.Add(1)
				if k > int64(f.runs) {
					return
				}
				seed := f.seed + uint64(k) - 1
				var r *scenario.Result
				s, err := f.generate(seed)
				if err == nil {
					r, err = pool.run(ctx, s)
				}
				mu.Lock()
				switch {
				case err != nil && ctx.Err() != nil:
				case err != nil:
					failed = fmt.Errorf("seed %d: %w", seed, err)
					stop()
				default:
					state.count(s, r)
					render.Progress(a.Stderr, fmt.Sprintf("%s %d of %d scenarios", render.ProgressBar(float64(state.runs)/float64(f.runs)), state.runs, f.runs))
					if len(r.Broken) > 0 {
						state.found = append(state.found, violation{s, r})
						stop()
					}
				}
				mu.Unlock()
			}
		})
	}
	all.Wait()
	return failed
}

const shrinkTimeout = 3 * time.Minute

// shrink minimizes a scenario that broke an invariant. It returns the minimized scenario and the
// result of the last run that broke the same invariant.
func shrink(ctx context.Context, a *cli.App, pool *workerPool, s *scenario.Scenario, r *scenario.Result) (*scenario.Scenario, *scenario.Result) {
	ctx, cancel := context.WithTimeout(ctx, shrinkTimeout)
	defer cancel()
	invariant := r.Broken[0].Invariant
	last := r
	run := func(ctx context.Context, c *scenario.Scenario) (*scenario.Result, error) {
		r, err := pool.run(ctx, c)
		if err == nil && r.Violated(invariant) {
			last = r
		}
		return r, err
	}
	small := scenario.Shrink(ctx, s, invariant, run, func(step string) { render.Progress(a.Stderr, "minimizing: "+step) })
	render.Progress(a.Stderr, "")
	return small, last
}
