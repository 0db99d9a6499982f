package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const maxEchoCallers = 4096

func callsCommand() *cobra.Command {
	b := &echoBench{
		name:  "calls",
		peers: echoServices(),
	}
	return b.command("Typed, keyed calls between two processes, versus grpc-go and arpc")
}

// echoBench compares the echo calls of several peers. A peer is a client and a server of one library.
// A cell is a peer, a body size and a number of callers. Each round measures all cells, each with a
// fresh peer, and rotates the order of the peers. A failed cell is omitted, and reported at the end.
//
// Invariant: ratios refer to the first of peers, even if it is not selected.
type echoBench struct {
	name  string
	peers []service

	// Flags.
	selected  *benchkit.Selection
	bodyBytes int
	tuned     bool
	tls       bool
	callers   []int
	output    string
}

func (b *echoBench) command(summary string) *cobra.Command {
	cmd := benchkit.Comparison{
		Name:        b.name,
		Summary:     summary,
		Rounds:      5,
		Window:      time.Second,
		QuickWindow: 200 * time.Millisecond,
		Run:         b.run,
	}.Command()
	b.selected = benchkit.SelectAll(benchkit.NamesOf(b.peers, func(p service) string { return p.name })...)
	b.selected.AddFlag(cmd, "peers", "the libraries to measure")
	cmd.Flags().IntSliceVar(&b.callers, "callers", []int{1, 64, 512}, "numbers of concurrent callers")
	cmd.Flags().IntVar(&b.bodyBytes, "size", 64, "bytes of each request and reply, such as 65536")
	cmd.Flags().BoolVar(&b.tuned, "tuned", false, "GOGC=400 for all, and stream workers and static windows for grpc-go")
	cmd.Flags().BoolVar(&b.tls, "tls", false, "use mutual TLS")
	cmd.Flags().StringVarP(&b.output, "output", "o", "text", "text or json")
	return cmd
}

func (b *echoBench) checkFlags() error {
	for _, n := range b.callers {
		if err := benchkit.CheckRange("--callers", n, 1, maxEchoCallers); err != nil {
			return err
		}
	}
	return errors.Join(benchkit.CheckRange("--size", b.bodyBytes, 2, 1<<20), benchkit.CheckOutput(b.output))
}

func (b *echoBench) run(ctx context.Context, o benchkit.Options, stdout, stderr io.Writer) error {
	if err := b.checkFlags(); err != nil {
		return err
	}
	with := setup{Tuned: b.tuned}
	defer with.tuneRuntime()()
	if b.tls {
		err := with.useTLS()
		defer os.RemoveAll(with.CertDir)
		if err != nil {
			return err
		}
	}
	p := plan{
		baseline: b.peers[0].name,
		size:     b.bodyBytes,
		callers:  b.callers,
		rounds:   o.Rounds,
		timing:   timing{warm: o.Window / 5, window: o.Window},
	}
	for _, peer := range b.peers {
		if b.selected.Has(peer.name) {
			p.peers = append(p.peers, peer.inChild(with))
		}
	}
	stop, err := startProfile(o.Profile, b.name)
	if err != nil {
		return err
	}
	defer stop()

	rows, failed := p.run(ctx, stderr)
	if len(rows) == 0 {
		return failed
	}
	if b.output == "json" {
		return errors.Join(failed, benchkit.WriteJSON(stdout, rows))
	}
	fmt.Fprintf(stdout, "%s, %s/%s, GOMAXPROCS=%d; medians of %s\n\n",
		runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.GOMAXPROCS(0), benchkit.RoundsText(o.Rounds))
	return errors.Join(failed, writeTables(stdout, rows, p.baseline))
}
