// Package guest is the body of the programs for exact simulation runs. Main reads a scenario in YAML from
// standard input, runs it, and writes the result as JSON to standard output. Progress goes to
// standard error as lines of the form "p AT TOTAL", in nanoseconds. With the argument "trace" there
// is also a line "t EVENT" for each event.
//
// When it is built for wasip1 and run by package exact, its clock is virtual and all its randomness
// comes from one seed. Its output is then the same in every run. It also works as an ordinary
// program.
//
// # Concurrency
//
// Each process executes one run.
//
// # Failures
//
// If the scenario cannot be run, the program prints a message to standard error and exits with
// status 1. Violated invariants are part of the result.
//
// This package is unstable: it serves the command meshnode sim, and any minor version may change it.
package guest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/meshnode/meshnode/sim/runner"
	"github.com/meshnode/meshnode/sim/scenario"
)

// Main runs the program. entities returns the workload of a scenario with entities or the shop, and may be nil.
func Main(entities func(*runner.Env) runner.Entities) {
	// On wasip1, Go 1.26 crashes if a heap profile sample is taken in a timer's function ("invalid
	// runtime symbol table"), because the stack cannot be unwound there.
	runtime.MemProfileRate = 0
	if err := run(os.Stdin, os.Stdout, os.Stderr, os.Args[1:], entities); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(stdin io.Reader, stdout, stderr io.Writer, args []string, entities func(*runner.Env) runner.Entities) error {
	s, err := scenario.Parse(stdin)
	if err != nil {
		return err
	}
	errOut := bufio.NewWriterSize(stderr, 64<<10)
	opts := runner.Options{Entities: entities, Progress: func(at, total time.Duration) {
		fmt.Fprintf(errOut, "p %d %d\n", int64(at), int64(total))
		_ = errOut.Flush() // the reader may be gone
	}}
	if len(args) > 0 && args[0] == "trace" {
		opts.Trace = &traceWriter{to: errOut}
	}
	r, err := runner.Run(s, opts)
	if err != nil {
		return err
	}
	if err := errOut.Flush(); err != nil {
		return err
	}
	r.WallS, r.Ratio = 0, 0 // the host measures these
	return json.NewEncoder(stdout).Encode(r)
}

// traceWriter puts "t " before each line. Each Write must be one line.
type traceWriter struct{ to *bufio.Writer }

func (l *traceWriter) Write(b []byte) (int, error) {
	_, _ = l.to.WriteString("t ")
	return l.to.Write(b)
}
