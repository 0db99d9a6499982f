package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"time"

	"github.com/spf13/pflag"
)

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	cancel()
	if err != nil && !errors.Is(err, pflag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// comparison is one benchmark that the command line can name.
type comparison struct {
	name, help    string
	rounds        int           // default of --rounds
	window, quick time.Duration // default of --time, without and with --quick
	run           runFunc
}

type runFunc func(ctx context.Context, o options, stdout, stderr io.Writer) error

func comparisons() []comparison {
	const s = time.Second
	calls := echo(64, grpcService.inChild(), meshTypedService.inChild(), ringpopService.inChild())
	raw := echo(64, peerType{"limit", startLimit}, meshRawService.inProcess())
	large := echo(64<<10, peerType{"arpc", startARPC}, meshRawService.inProcess(), meshTypedService.inProcess())
	return []comparison{
		{"calls", "typed, keyed calls between two processes, versus grpc-go and ringpop (default)", 5, s, s / 5, calls},
		{"raw", "raw inline calls in one process, versus a minimal multiplexed echo", 5, s, s / 5, raw},
		{"large", "bodies of 64 KiB in one process, versus arpc", 5, s, s / 5, large},
		{"entities", "in-memory entities, versus the virtual actors of Proto.Actor", 5, s, s / 5, runEntities},
		{"builtin", "durable entities on the built-in store, versus puts to etcd", 3, 10 * s, s, runStore},
		{"postgres", "durable entities on PostgreSQL, versus bare updates", 3, 10 * s, s, runStore},
		{"mongodb", "durable entities on 1, 2 and 4 shards, versus bare updates and the other stores; needs mongod and mongos", 3, 3 * s, s, runStore},
		{"restate", "a Node.js counter over HTTP, versus one on Restate; needs npm", 3, 10 * s, s, runStore},
		{"workflows", "Node.js workflows versus Restate's, late steps, and 100,000 sleeping runs; needs npm", 3, 6 * s, s, runStore},
		{"apps", "entities in Node.js and Python over HTTP, with small and large states; needs npm", 7, 2 * s, s, runStore},
		{"sockets", "users' sockets: idle memory, a room of 1,000, and calls versus HTTP/1.1; needs npm", 3, 3 * s / 2, s / 4, runStore},
		{"transfers", "transactions over two accounts on PostgreSQL, versus serializable ones in pgbench 15 or later", 3, 4 * s, s, runStore},
		{"growth", "long lists, a large index, a neighbor of 10 MB and many messages to one key, on both stores", 3, 3 * s, s, runStore},
		{"capacity", "memory, idle CPU, restart and catch-up of a full built-in store", 1, 20 * s, 2 * s, runStore},
		{"timers", "lateness of durable timers and table sizes on PostgreSQL", 1, 120 * s, 3 * s, runStore},
	}
}

// options holds the command line.
type options struct {
	comparison            comparison
	callers               []int
	peers                 []string
	rounds, partitions    int
	window                time.Duration
	output                string
	quick                 bool
	stored, pending, size int
	profile               string
	cases, stores         []string
	binary                string
	worker                []string
}

func parse(args []string, usage io.Writer) (options, error) {
	var o options
	f := pflag.NewFlagSet("bench", pflag.ContinueOnError)
	f.SortFlags = false
	f.Usage = func() {
		fmt.Fprint(usage, "Usage: go -C bench run . [COMPARISON] [FLAGS]\n\n")
		for _, c := range comparisons() {
			fmt.Fprintf(usage, "  %-9s %s\n", c.name, c.help)
		}
		fmt.Fprint(usage, "\n", f.FlagUsages())
	}
	f.IntVar(&o.rounds, "rounds", 0, "rounds; medians are printed (the default depends on the comparison)")
	f.DurationVar(&o.window, "time", 0, "duration of each measurement (the default depends on the comparison)")
	f.BoolVar(&o.quick, "quick", false, "one short round with little data; too noisy to compare")
	f.StringVar(&o.profile, "profile", "", "write CPU profiles to this `directory`")
	f.StringSliceVar(&o.peers, "peers", nil, "calls, raw, large, builtin: the peers to measure (default all);\n"+
		"transfers: meshnode and pgbench (default), builtin (on that store) or read-committed (pgbench at that level)")
	f.IntSliceVar(&o.callers, "callers", []int{1, 64, 512}, "calls, raw, large: numbers of concurrent callers")
	f.StringVarP(&o.output, "output", "o", "text", "calls, raw, large: text or json")
	f.StringSliceVar(&o.cases, "cases", nil, "apps: durable, hot, memory, large-node, large-python or neighbor;\n"+
		"transfers: uniform, zipf or opposite;\ngrowth: messages, neighbor, find or rows; workflows: restate, position or sleeping (default all)")
	f.StringSliceVar(&o.stores, "stores", nil, "growth: builtin or postgres (default both);\nmongodb: also 1, 2 or 4, the number of shards (default all)")
	f.IntVar(&o.size, "size", 0, "growth: rows of the long list, and indexed entities (default 1,000,000)")
	f.StringVar(&o.binary, "binary", "", "apps, restate, sockets, workflows: use this `file` instead of building meshnode from this tree")
	f.IntVar(&o.partitions, "partitions", 3, "workflows: partitions of Restate")
	f.IntVar(&o.stored, "stored", 0, "capacity: entities to store (default 10,000,000)")
	f.IntVar(&o.pending, "pending", 0, "timers: pending timers (default 1,000,000)")
	f.StringArrayVar(&o.worker, "worker", nil, "run as a node with a store: its name, address, seed, and database or directory")
	f.Lookup("worker").Hidden = true
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 1 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(1))
	}
	picked, err := pick(comparisons(), []string{cmp.Or(f.Arg(0), "calls")}, func(c comparison) string { return c.name })
	if err != nil {
		return o, err
	}
	o.comparison = picked[0]
	if o.quick {
		o.fillDefaults(1, o.comparison.quick, 100_000, 20_000, 2000)
	}
	o.fillDefaults(o.comparison.rounds, o.comparison.window, 10_000_000, 1_000_000, 1_000_000)
	return o, o.check()
}

func (o *options) fillDefaults(rounds int, window time.Duration, stored, pending, size int) {
	o.rounds, o.window = cmp.Or(o.rounds, rounds), cmp.Or(o.window, window)
	o.stored, o.pending, o.size = cmp.Or(o.stored, stored), cmp.Or(o.pending, pending), cmp.Or(o.size, size)
}

func (o options) check() error {
	for _, n := range o.callers {
		if n < 1 || n > 1<<12 {
			return fmt.Errorf("--callers: %d is not between 1 and %d", n, 1<<12)
		}
	}
	switch {
	case o.rounds < 1:
		return errors.New("--rounds: at least 1")
	case o.window < minWindow:
		return fmt.Errorf("--time: at least %v", minWindow)
	case o.pending < entityKeys || o.pending > 1000*entityKeys:
		return fmt.Errorf("--pending: %d is not between %d and %d", o.pending, entityKeys, 1000*entityKeys)
	case o.stored < 1 || o.stored > 1e9:
		return fmt.Errorf("--stored: %d is not between 1 and %d", o.stored, int(1e9))
	case o.size < 100:
		return errors.New("--size: at least 100")
	case o.output != "text" && o.output != "json":
		return fmt.Errorf("--output: %q is neither text nor json", o.output)
	}
	return nil
}

// run is main without signal handling and the exit status.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if name := os.Getenv(serveEnv); name != "" {
		return serveChild(ctx, name, os.Stdin, stdout)
	}
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}
	if o.worker != nil {
		return runStore(ctx, o, stdout, stderr)
	}
	return o.comparison.run(ctx, o, stdout, stderr)
}

// echo returns a comparison of echo calls with bodies of size bytes. The first peer is the baseline.
func echo(size int, all ...peerType) runFunc {
	return func(ctx context.Context, o options, stdout, stderr io.Writer) error {
		p := plan{baseline: all[0].name, size: size, callers: o.callers, rounds: o.rounds, timing: timing{warm: o.window / 5, window: o.window}}
		var err error
		if p.peers, err = pick(all, o.peers, func(p peerType) string { return p.name }); err != nil {
			return err
		}
		stop, err := startProfile(o.profile, o.comparison.name)
		if err != nil {
			return err
		}
		defer stop()
		rows, failed := p.run(ctx, stderr)
		if len(rows) == 0 {
			return failed
		}
		if o.output == "json" {
			return errors.Join(failed, writeJSON(stdout, rows))
		}
		fmt.Fprintf(stdout, "%s, %s/%s, GOMAXPROCS=%d; medians of %s\n\n", runtime.Version(), runtime.GOOS, runtime.GOARCH,
			runtime.GOMAXPROCS(0), roundsText(o.rounds))
		return errors.Join(failed, writeTables(stdout, rows, p.baseline))
	}
}

func roundsText(n int) string {
	if n == 1 {
		return "1 round"
	}
	return fmt.Sprintf("%d rounds", n)
}
