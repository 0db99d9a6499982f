package simcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/simulation/exact"
	"github.com/meshnode/meshnode/sim/scenario"
)

// runExact runs a scenario deterministically in the WebAssembly simulator.
func runExact(ctx context.Context, a *cli.App, s *scenario.Scenario, opts scenario.Options) (*scenario.Result, error) {
	began := time.Now()
	program, err := exact.Build(ctx, exact.BuildConfig{Progress: func(step string) { render.Progress(a.Stderr, step) }})
	if err != nil {
		return nil, err
	}
	var in, out bytes.Buffer
	if err := s.Write(&in); err != nil {
		return nil, err
	}
	var args []string
	if opts.Trace != nil {
		args = append(args, "trace")
	}
	stderr := &wasmStderr{trace: opts.Trace, progress: opts.Progress}
	_, err = exact.Run(ctx, program, exact.RunConfig{
		Args: args, Stdin: &in, Stdout: &out, Stderr: stderr, Seed: max(s.Seed, 1),
	})
	if err != nil {
		return nil, fmt.Errorf("%w%s", err, stderr.errorSuffix())
	}
	r := &scenario.Result{}
	if err := json.Unmarshal(out.Bytes(), r); err != nil {
		return nil, fmt.Errorf("invalid simulator output: %w", err)
	}
	r.Exact, r.Module = true, program.Hash
	r.WallS = time.Since(began).Seconds()
	r.Ratio = r.VirtualS / max(r.WallS, 1e-9)
	return r, nil
}

// wasmStderr demultiplexes the stderr of the WebAssembly simulator. Lines that start with "t " are
// trace events, lines that start with "p " report progress, and the rest are errors.
type wasmStderr struct {
	trace    io.Writer
	progress func(at, total time.Duration)
	rest     []byte // incomplete last line
	errors   []byte
}

// Write implements io.Writer.
func (w *wasmStderr) Write(b []byte) (int, error) {
	w.rest = append(w.rest, b...)
	for {
		line, rest, ok := bytes.Cut(w.rest, []byte("\n"))
		if !ok {
			w.rest = append([]byte(nil), w.rest...)
			return len(b), nil
		}
		w.rest = rest
		if err := w.line(line); err != nil {
			return 0, err
		}
	}
}

func (w *wasmStderr) line(line []byte) error {
	switch {
	case bytes.HasPrefix(line, []byte("t ")):
		if w.trace != nil {
			_, err := w.trace.Write(append(line[2:len(line):len(line)], '\n'))
			return err
		}
	case bytes.HasPrefix(line, []byte("p ")):
		var at, total time.Duration
		if _, err := fmt.Sscanf(string(line[2:]), "%d %d", &at, &total); err == nil && w.progress != nil {
			w.progress(at, total)
		}
	case len(w.errors) < maxErrorBytes:
		w.errors = append(append(w.errors, line...), '\n')
	}
	return nil
}

// maxErrorBytes limits how much of the simulator's error output is kept.
const maxErrorBytes = 2 << 10

// errorSuffix returns the error output formatted for appending to an error message, or "".
func (w *wasmStderr) errorSuffix() string {
	if len(w.errors) == 0 && len(w.rest) == 0 {
		return ""
	}
	return ":\n" + string(w.errors) + string(w.rest)
}
