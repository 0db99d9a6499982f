// Package gotest runs the simulations in a package's Go tests, each in a process of its own, and turns their output into
// results. Package sim/internal/record has the protocol.
//
// This package is unstable: it serves the command meshnode sim test, and any minor version may change it.
package gotest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/sim/exact"
	"github.com/meshnode/meshnode/sim/internal/record"
	"github.com/meshnode/meshnode/sim/scenario"
)

// Package is a compiled test. It is safe for concurrent use.
//
// Invariant: it writes no file outside its own temporary directory.
type Package struct {
	Dir     string        // of the sources
	timeout time.Duration // of one native run, in real time
	binary  string
}

// Build compiles the tests of one package, which pattern names as for go test. Call Close afterwards.
func Build(ctx context.Context, pattern string, timeout time.Duration) (*Package, error) {
	workDir := ""
	if info, err := os.Stat(pattern); err == nil && info.IsDir() { // It may be in another module than the current one.
		workDir, pattern = pattern, "."
	}
	dir, err := goCommand(ctx, workDir, "list", "-find", "-f", "{{.Dir}}", pattern)
	if err != nil {
		return nil, err
	}
	if dir == "" || strings.Contains(dir, "\n") {
		return nil, fmt.Errorf("%s must name exactly one package; run the command for each", pattern)
	}
	temp, err := os.MkdirTemp("", "meshnode-sim-")
	if err != nil {
		return nil, err
	}
	p := &Package{Dir: dir, timeout: timeout, binary: filepath.Join(temp, "test.exe")}
	if _, err = goCommand(ctx, dir, "test", "-c", "-vet=off", "-ldflags=-w", "-o", p.binary); err != nil {
		err = fmt.Errorf("the tests do not compile: %w", err)
	} else if _, missing := os.Stat(p.binary); missing != nil {
		err = fmt.Errorf("%s has no test files", dir)
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

func goCommand(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", cmp.Or(ctx.Err(), fmt.Errorf("go %s:\n%s", args[0], bytes.TrimSpace(exit.Stderr)))
	}
	return strings.TrimSpace(string(out)), err
}

// Close deletes the binary.
func (p *Package) Close() { _ = os.RemoveAll(filepath.Dir(p.binary)) }

// Simulations returns the names of the tests that match a value of go test's flag -run, and call sim.Test. The other
// matching tests run once. It fails if there is no simulation.
func (p *Package) Simulations(ctx context.Context, pattern string) (tests []string, _ error) {
	out := newOutput(p.Dir, nil)
	lister := *p
	lister.timeout = max(p.timeout, 10*time.Minute) // as in go test, because the other tests run too
	if err := lister.execute(ctx, out, pattern, record.ModeEnv+"="+string(record.List)); err != nil {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("the tests fail even without their simulations; fix them, or select others with --run:\n%s", out.text()))
	}
	for _, s := range out.schedules {
		tests = append(tests, s.Test)
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf("no test in %s matches %q and calls sim.Test or entitytest.Test", p.Dir, pattern)
	}
	return tests, nil
}

// errTimeout means that a run has not ended within its real time.
var errTimeout = errors.New("timeout")

// execute runs the binary. It fails unless that exits with 0.
func (p *Package) execute(ctx context.Context, out *output, pattern string, env ...string) error {
	const grace = 10 * time.Second // for the test's own timeout, which prints the goroutines
	limited, cancel := context.WithTimeoutCause(ctx, p.timeout+grace, errTimeout)
	defer cancel()
	cmd := exec.CommandContext(limited, p.binary, append(testFlags(pattern), "-test.timeout", p.timeout.String())...)
	cmd.Dir = p.Dir
	// One processor is faster for a small cluster, and varies the order of goroutines less.
	cmd.Env = slices.Concat([]string{"GOGC=400"}, os.Environ(), []string{"GOMAXPROCS=1", record.SeedEnv + "=", record.ScheduleEnv + "="}, env)
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.WaitDelay = grace
	err := cmd.Run()
	return cmp.Or(context.Cause(limited), err)
}

func testFlags(pattern string) []string {
	return []string{"-test.run", pattern, "-test.v", "-test.paniconexit0"}
}

// RunSeed runs a test with the random faults of a seed, and also returns those. A failure of the test is part of the
// result. An error means that the test could not be run.
func (p *Package) RunSeed(ctx context.Context, test string, seed uint64) (*scenario.Schedule, *scenario.Result, error) {
	out := newOutput(p.Dir, nil)
	exit := p.execute(ctx, out, record.Pattern(test), modeVariable(false), fmt.Sprint(record.SeedEnv, "=", seed))
	r, err := out.result(ctx, test, exit)
	if err != nil {
		return nil, nil, err
	}
	return out.schedules[0], r, nil
}

// Run is RunSeed for a given schedule. logs, if not nil, receives the logs of the nodes, the application and the test, as lines of JSON.
func (p *Package) Run(ctx context.Context, s *scenario.Schedule, logs io.Writer) (*scenario.Result, error) {
	out := newOutput(p.Dir, logs)
	return out.result(ctx, s.Test, p.execute(ctx, out, record.Pattern(s.Test), modeVariable(logs != nil), scheduleVariable(s)))
}

// exactSlowdown is how much longer than a native run an exact one may take.
const exactSlowdown = 20

// RunExact is Run for the result of exact.BuildTest, under s.Scheduler. Equal arguments give equal results, and the same
// TraceHash. The nodes always log, because logging changes when the garbage collector runs, and so the whole run.
func (p *Package) RunExact(ctx context.Context, program *exact.Program, s *scenario.Schedule, logs io.Writer) (*scenario.Result, error) {
	limited, cancel := context.WithTimeoutCause(ctx, exactSlowdown*p.timeout, errTimeout)
	defer cancel()
	out := newOutput(p.Dir, logs)
	trace := sha256.New()
	both := io.MultiWriter(out, trace)
	exit := exact.Run(limited, program, exact.RunConfig{
		Args: testFlags(record.Pattern(s.Test)), Env: []string{modeVariable(true), scheduleVariable(s)}, Dir: p.Dir,
		Seed: s.Scheduler, Stdout: both, Stderr: both,
	})
	if errors.Is(exit, exact.ErrStuck) || exit != nil && context.Cause(limited) == errTimeout {
		exit = errTimeout
	} else if exited, ok := errors.AsType[*exact.ExitError](exit); ok {
		exit = fmt.Errorf("exit status %d", exited.Code) // A native run has this text, which names the failure.
	} else if exit != nil {
		return nil, exit
	}
	r, err := out.result(ctx, s.Test, exit)
	if err == nil {
		r.Provenance = scenario.Provenance{
			Exact: true, TraceHash: hex.EncodeToString(trace.Sum(nil)[:8]), Events: out.records, Go: program.GoVersion, Module: program.Hash,
		}
	}
	return r, err
}

func modeVariable(withLogs bool) string {
	if withLogs {
		return record.ModeEnv + "=" + string(record.Logs)
	}
	return record.ModeEnv + "=" + string(record.Events)
}

// scheduleVariable omits the fields that the test does not use, because even their length would change an exact run.
func scheduleVariable(s *scenario.Schedule) string {
	return record.ScheduleEnv + "=" + s.Canonical()
}
