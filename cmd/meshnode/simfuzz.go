package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/report"
	"github.com/meshnode/meshnode/sim/scenario"
)

const simFuzzLong = `Looks for faults in the mesh itself: it draws scenarios from seeds, small meshes under
load with one to eight faults of any kind, and runs them, one process for each core,
until an invariant breaks. Then it makes that scenario smaller as long as the invariant
still breaks, and writes it to a file that 'meshnode sim FILE' runs again.
Every fourth scenario checks that in-memory entities keep their state in handoffs.

A scenario may break only now and then, because events at the same instant change their
order. Such a one is kept, and the search goes on for one that breaks every time.

Calls take most of the time. Without them, the search tries joining and healing alone,
in several times as many scenarios.

The exit status is 1 if something broke.`

// fuzzFlags are the flags of sim fuzz.
type fuzzFlags struct {
	runs    int
	minutes float64
	seed    uint64
	out     string
	workers int
	set     []string
	plant   []string
}

// draw returns the scenario of a seed, changed as the flags say.
func (f *fuzzFlags) draw(seed uint64) (*scenario.Scenario, error) {
	s := scenario.Random(seed)
	s.Plant = f.plant
	if len(f.set) == 0 {
		return s, nil
	}
	var text bytes.Buffer
	if err := s.Write(&text); err != nil {
		return nil, err
	}
	s, err := scenario.ParseWith(text.Bytes(), f.set)
	if err != nil {
		return nil, usagef("%w", err)
	}
	return s, nil
}

func newSimFuzz(a *app) *cobra.Command {
	f := fuzzFlags{}
	cmd := &cobra.Command{
		Use:   "fuzz",
		Short: "Look for scenarios that break an invariant",
		Long:  simFuzzLong,
		Example: `  meshnode sim fuzz --runs 1000 --minutes 5
  meshnode sim fuzz --seed 20000 --out found.yaml
  meshnode sim fuzz --set workload.rate=0`,
		Args: noArgs,
		RunE: action(func(ctx context.Context, _ *cobra.Command, _ []string) error { return a.simFuzz(ctx, &f) }),
	}
	flags := cmd.Flags()
	flags.IntVar(&f.runs, "runs", 1000, "run at most `n` scenarios")
	flags.Float64Var(&f.minutes, "minutes", 5, "stop after this many `minutes`")
	flags.Uint64Var(&f.seed, "seed", 1, "begin with the scenario of this `number`, and go on with the next ones")
	flags.StringVar(&f.out, "out", "", "write what broke, made small, to this `file`; default sim-fuzz-SEED.yaml")
	flags.IntVar(&f.workers, "workers", 0, "run so many `processes` at once; 0: one for each processor")
	flags.StringArrayVar(&f.set, "set", nil, "replace a value of every scenario, as `path=value`; may be repeated")
	flags.StringArrayVar(&f.plant, "plant", nil, "plant a `bug` in the nodes")
	_ = flags.MarkHidden("plant") // it is for tests of the simulator
	a.outputFlag(cmd)
	return cmd
}

// fuzzJSON is the JSON output of sim fuzz.
type fuzzJSON struct {
	Runs     int                  `json:"runs"`
	WallS    float64              `json:"wall_s"`
	VirtualS float64              `json:"virtual_s"`
	Broken   []scenario.Violation `json:"broken"`
	Seed     uint64               `json:"seed,omitempty"` // of the scenario that broke an invariant
	Faults   int                  `json:"faults"`         // faults left after shrinking
	Again    int                  `json:"again"`          // how many of againRuns more runs broke it
	File     string               `json:"file,omitempty"`
}

func (a *app) simFuzz(ctx context.Context, f *fuzzFlags) error {
	if f.workers == 0 {
		f.workers = runtime.GOMAXPROCS(0)
	}
	if f.runs < 1 || f.minutes <= 0 || f.workers < 1 {
		return usagef("--runs, --minutes and --workers must be above 0")
	}
	pool, err := a.startWorkers(f.workers)
	if err != nil {
		return err
	}
	defer pool.close()
	began := time.Now()
	var done searched
	s, r, err := a.searchReliable(ctx, pool, f, &done)
	if err != nil {
		return err
	}
	a.endProgress()
	out := fuzzJSON{Runs: done.runs, VirtualS: done.virtual.Seconds(), Broken: []scenario.Violation{}}
	if r != nil {
		if s, r, err = a.shrink(ctx, pool, s, r); err != nil {
			return err
		}
		out.Broken, out.Seed, out.Faults = r.Broken, s.Seed, len(s.Timeline)
		out.Again = breaksAgain(ctx, pool, s, r.Broken[0].Invariant)
		out.File = f.out
		if out.File == "" {
			out.File = fmt.Sprintf("sim-fuzz-%d.yaml", s.Seed)
		}
		if err := writeScenario(out.File, s, r); err != nil {
			return err
		}
		r.Replay = "meshnode sim " + quoteArg(out.File)
	}
	out.WallS = time.Since(began).Seconds()
	return a.showFuzz(&out, r)
}

func (a *app) showFuzz(out *fuzzJSON, r *scenario.Result) error {
	if a.json() {
		if err := a.printJSON(out); err != nil {
			return err
		}
	} else {
		rate := out.VirtualS / max(out.WallS, 1e-9)
		if err := a.printLines(fmt.Sprintf("%s, %.0f s of virtual time in %.0f s (%.0f times real time)",
			plural(out.Runs, "scenario", "scenarios"), out.VirtualS, out.WallS, rate)); err != nil {
			return err
		}
		if r == nil {
			return a.printLines("all invariants held in all of them")
		}
		if err := a.printLines(fmt.Sprintf("seed %d broke %s; with %s left: %s", out.Seed, out.Broken[0].Invariant,
			plural(out.Faults, "fault", "faults"), out.File),
			fmt.Sprintf("it broke in %d of %d more runs", out.Again, againRuns), ""); err != nil {
			return err
		}
		if err := report.Text(a.stdout, r, 100); err != nil {
			return err
		}
	}
	if r == nil {
		return nil
	}
	return &failure{code: rpc.Internal, logged: !a.json(), err: fmt.Errorf("seed %d broke %s", out.Seed, out.Broken[0].Invariant)}
}

// writeScenario writes a scenario to a file, with a description of what it breaks.
func writeScenario(path string, s *scenario.Scenario, r *scenario.Result) error {
	s.Name = "found-" + fmt.Sprint(s.Seed)
	s.Story = fmt.Sprintf("Found by meshnode sim fuzz with seed %d. It breaks %s: %s", s.Seed, r.Broken[0].Invariant, report.OneLine(r.Broken[0].Detail))
	var b bytes.Buffer
	if err := s.Write(&b); err != nil {
		return err
	}
	return os.WriteFile(path, b.Bytes(), 0o644)
}

// searched is what search has run.
type searched struct {
	drawn   atomic.Int64 // scenarios that were begun
	runs    int
	virtual time.Duration
	found   []found // not yet looked at
}

// found is a scenario that broke an invariant.
type found struct {
	scenario *scenario.Scenario
	result   *scenario.Result
}

// againRuns is how often a scenario that broke an invariant is run again, to learn how reliably it
// does. maxFound is how many scenarios that break are compared.
const (
	againRuns = 5
	maxFound  = 6
)

// searchReliable searches until a scenario breaks an invariant in each of againRuns more runs.
// Otherwise it returns the one that broke most often, out of maxFound or of all that the limits of
// the search allow. If none broke, the scenario and the result are nil.
func (a *app) searchReliable(ctx context.Context, pool *workers, f *fuzzFlags, done *searched) (s *scenario.Scenario, r *scenario.Result, err error) {
	limited, cancel := context.WithTimeout(ctx, time.Duration(f.minutes*float64(time.Minute)))
	defer cancel()
	for most, looked := -1, 0; most < againRuns && looked < maxFound; looked++ {
		if len(done.found) == 0 {
			err = a.search(limited, pool, f, done)
		}
		if len(done.found) == 0 {
			break
		}
		next := done.found[0]
		done.found = done.found[1:]
		if again := breaksAgain(ctx, pool, next.scenario, next.result.Broken[0].Invariant); again > most {
			s, r, most = next.scenario, next.result, again
		}
	}
	if s != nil {
		err = nil // what was found counts more than what kept the search from going on
	}
	return s, r, err
}

// breaksAgain runs a scenario againRuns times and returns how many of the runs broke the invariant.
func breaksAgain(ctx context.Context, pool *workers, s *scenario.Scenario, invariant string) int {
	var (
		broke atomic.Int64
		all   sync.WaitGroup
	)
	for range againRuns {
		all.Go(func() {
			if r, err := pool.run(ctx, s); err == nil && r.Violated(invariant) {
				broke.Add(1)
			}
		})
	}
	all.Wait()
	return int(broke.Load())
}

// search runs random scenarios until one breaks an invariant, from where an earlier search ended.
// It adds to done what it ran and found.
func (a *app) search(ctx context.Context, pool *workers, f *fuzzFlags, done *searched) error {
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
				k := done.drawn.Add(1)
				if k > int64(f.runs) {
					return
				}
				seed := f.seed + uint64(k) - 1
				var r *scenario.Result
				s, err := f.draw(seed)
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
					done.runs++
					done.virtual += time.Duration(r.VirtualS * float64(time.Second))
					a.fuzzProgress(done.runs, f.runs)
					if len(r.Broken) > 0 {
						done.found = append(done.found, found{s, r})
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

func (a *app) fuzzProgress(runs, of int) {
	if isTerminal(a.stderr) {
		fraction := float64(runs) / float64(of)
		fmt.Fprintf(a.stderr, "\r%-24s│ %d of %d scenarios\x1b[K", bar(fraction, barColumns), runs, of)
	}
}

// shrinkTime limits how long a scenario is shrunk.
const shrinkTime = 3 * time.Minute

// shrink shrinks a scenario that broke an invariant. It returns the smaller one and the result of
// the last run that broke the same invariant.
func (a *app) shrink(ctx context.Context, pool *workers, s *scenario.Scenario, r *scenario.Result) (*scenario.Scenario, *scenario.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, shrinkTime)
	defer cancel()
	invariant, last := r.Broken[0].Invariant, r
	run := func(ctx context.Context, c *scenario.Scenario) (*scenario.Result, error) {
		r, err := pool.run(ctx, c)
		if err == nil && r.Violated(invariant) {
			last = r
		}
		return r, err
	}
	small := scenario.Shrink(ctx, s, invariant, run, func(step string) {
		if isTerminal(a.stderr) {
			fmt.Fprintf(a.stderr, "\rmaking it smaller: %s\x1b[K", step)
		}
	})
	a.endProgress()
	return small, last, nil
}
