package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/report"
	"github.com/meshnode/meshnode/sim/runner"
	"github.com/meshnode/meshnode/sim/scenario"
)

// sim runs a scenario and shows its result.
func (a *app) sim(ctx context.Context, s *scenario.Scenario, name string, f *simFlags) (err error) {
	opts := runner.Options{Stalled: a.stalled, Progress: a.simProgress()}
	if f.log != "" && f.exact {
		return usagef("an exact run has no logs: leave out --logs or --exact")
	}
	var logs io.Writer
	for to, path := range map[*io.Writer]string{&opts.Trace: f.trace, &logs: f.log} {
		if path == "" {
			continue
		}
		file, failed := os.Create(path)
		if failed != nil {
			return failed
		}
		out := bufio.NewWriterSize(file, bytesBuffer)
		defer func() { err = cmp.Or(err, out.Flush(), file.Close()) }()
		*to = out
	}
	if logs != nil {
		opts.Logger = (&logFlags{level: zerolog.DebugLevel, format: logConsole}).logger(zerolog.SyncWriter(logs))
	}
	run := runHere
	if f.exact {
		run = a.runExact
	}
	r, err := run(ctx, s, opts)
	a.endProgress()
	if err != nil {
		return err
	}
	r.Replay = replayOf(name, s, f)
	return a.showResult(r, f.html)
}

// runHere runs a scenario in this process.
func runHere(_ context.Context, s *scenario.Scenario, opts runner.Options) (*scenario.Result, error) {
	defer collectRarely()()
	return runner.Run(s, opts)
}

const (
	simGC       = 400      // percent
	simMemory   = 23 << 28 // bytes (5.75 GiB); beyond it, the collector runs more often
	barColumns  = 24
	bytesBuffer = 1 << 20
)

// collectRarely makes the garbage collector trade memory for time, unless the environment
// configures it. undo restores the settings.
func collectRarely() (undo func()) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	percent, limit := debug.SetGCPercent(simGC), debug.SetMemoryLimit(simMemory)
	return func() {
		debug.SetGCPercent(percent)
		debug.SetMemoryLimit(limit)
	}
}

// replayOf returns the command that runs a scenario again.
func replayOf(name string, s *scenario.Scenario, f *simFlags) string {
	command := fmt.Sprintf("meshnode sim %s --nodes %d --seed %d", quoteArg(name), s.Nodes, max(s.Seed, 1))
	if f.duration != "" {
		command += " --duration " + f.duration
	}
	for _, one := range f.set {
		command += " --set " + quoteArg(one)
	}
	for _, bug := range f.plant {
		command += " --plant " + bug
	}
	if f.exact {
		command += " --exact"
	}
	return command
}

// showResult prints a result. It returns an error if an invariant broke.
func (a *app) showResult(r *scenario.Result, page string) error {
	if page != "" {
		var b bytes.Buffer
		if err := report.HTML(&b, r); err != nil {
			return err
		}
		if err := os.WriteFile(page, b.Bytes(), 0o644); err != nil {
			return err
		}
	}
	if a.json() {
		if err := a.printJSON(r); err != nil {
			return err
		}
	} else if err := a.textResult(r, page); err != nil {
		return err
	}
	if len(r.Broken) == 0 {
		return nil
	}
	return &failure{code: rpc.Internal, logged: !a.json(), err: fmt.Errorf("%s of %s broke: %s", plural(len(r.Broken), "invariant", "invariants"), r.Scenario, r.Broken[0].Invariant)}
}

func (a *app) textResult(r *scenario.Result, page string) error {
	columns, _, ok := terminalSize(a.stdout)
	if !ok {
		columns = 100
	}
	var styles []report.Style
	if colours(a.stdout) {
		styles = append(styles, report.Coloured)
	}
	if err := report.Text(a.stdout, r, columns, styles...); err != nil {
		return err
	}
	if page != "" {
		return a.printLines("", "plots: "+page)
	}
	return nil
}

// stalled ends the program. There is no other way to end a simulation whose time stands still.
func (a *app) stalled(err error, stacks []byte) {
	fmt.Fprintf(a.stderr, "%s\nmeshnode sim: %v\n", stacks, err)
	os.Exit(exitFailure)
}

// simProgress returns a function that draws a progress bar, or nil if stderr is not a terminal.
func (a *app) simProgress() func(at, total time.Duration) {
	if !isTerminal(a.stderr) {
		return nil
	}
	return func(at, total time.Duration) {
		fraction := min(at.Seconds()/max(total.Seconds(), 1e-9), 1)
		fmt.Fprintf(a.stderr, "\r%-24s│ %3.0f%%  %.1f s of virtual time\x1b[K", bar(fraction, barColumns), 100*fraction, at.Seconds())
	}
}

func (a *app) endProgress() {
	if isTerminal(a.stderr) {
		fmt.Fprint(a.stderr, "\r\x1b[K")
	}
}

func newSimCompare(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "compare A.json B.json",
		Short: "Compare two results of runs",
		Long: `Compares the results of two runs, as 'meshnode sim SCENARIO -o json' prints them: each
figure of both, the change, and a mark where the second is worse by more than a tenth.`,
		Example: `  meshnode sim pause -o json > before.json
  meshnode sim pause -o json > after.json
  meshnode sim compare before.json after.json`,
		Args: exactly(2, "two files"),
		RunE: action(func(_ context.Context, _ *cobra.Command, args []string) error {
			var both [2]*scenario.Result
			for i, path := range args {
				r, err := loadResult(path)
				if err != nil {
					return err
				}
				both[i] = r
			}
			if a.json() {
				return a.printJSON(map[string]any{"a": both[0].Summary, "b": both[1].Summary})
			}
			columns, _, ok := terminalSize(a.stdout)
			if !ok {
				columns = 100
			}
			return report.Compare(a.stdout, both[0], both[1], columns)
		}),
	}
	a.outputFlag(cmd)
	return cmd
}

func loadResult(path string) (*scenario.Result, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	r, err := report.Load(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

// newSimWorker returns the command that fuzz starts in each of its processes. It reads scenarios, a
// JSON string per line, and writes one line with a result for each.
func newSimWorker(a *app) *cobra.Command {
	return &cobra.Command{
		Use:    "worker",
		Short:  "Run scenarios for fuzz",
		Hidden: true,
		Args:   noArgs,
		RunE: action(func(context.Context, *cobra.Command, []string) error {
			return a.simWorker()
		}),
	}
}

// workAnswer is a worker's answer to one scenario.
type workAnswer struct {
	Result *scenario.Result `json:"result,omitempty"`
	Error  string           `json:"error,omitempty"`
}

func (a *app) simWorker() error {
	defer collectRarely()()
	in, out := json.NewDecoder(a.stdin), json.NewEncoder(a.stdout)
	for {
		var text string
		if err := in.Decode(&text); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		var answer workAnswer
		s, err := scenario.Parse(bytes.NewReader([]byte(text)))
		if err == nil {
			answer.Result, err = runner.Run(s, runner.Options{Stalled: a.stalled, StopOnViolation: true})
		}
		if err != nil {
			answer.Error = err.Error()
		} else {
			answer.Result.Series = scenario.Series{}
		}
		if err := out.Encode(answer); err != nil {
			return err
		}
	}
}
