// Command bankworker is the node process of the crash tests. It holds accounts and makes transfers
// between them until it is killed.
//
//	bankworker -name node-1 -bind 127.0.0.1:7101 [-join ADDR,ADDR] -data DIR -accounts 30 -rate 150
//
// Its data directory is DIR/NAME, and DIR/NAME.receipts records the transfers that were
// acknowledged to it. It prints one Event per line as JSON. The input line "open" opens the
// accounts, and "quiet" stops new transfers. SIGTERM stops it gracefully.
//
// The environment variable MESHNODE_PLANT injects a bug, to show that the tests detect it. See
// inject.go.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/examples/transfer/bank"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/router"
)

// options holds the flags that do not configure the node.
type options struct {
	data     string
	accounts int
	opening  int64
	rate     float64 // transfers per second
	seed     uint64
	bug      string
}

func main() {
	began := time.Now()
	cfg := node.Config{Cluster: "crash", Profile: membership.Local, Table: router.Params{Partitions: 512}}
	cfg.Limits.Damping = -1 // the tests restart nodes repeatedly
	var o options
	var join string
	flag.StringVar(&cfg.Name, "name", "", "name of the node")
	flag.StringVar(&cfg.Bind, "bind", node.DefaultBind, "ip:port")
	flag.IntVar(&cfg.Join.MinMembers, "expect", 0, "members to wait for")
	flag.StringVar(&join, "join", "", "comma-separated seeds (ip:port)")
	flag.StringVar(&o.data, "data", "", "parent of the data directories")
	flag.IntVar(&o.accounts, "accounts", 30, "number of accounts")
	flag.Int64Var(&o.opening, "opening", 200, "opening balance of each account")
	flag.Float64Var(&o.rate, "rate", 150, "transfers per second")
	flag.Uint64Var(&o.seed, "seed", 1, "random seed for transfers")
	flag.Parse()
	if join != "" {
		cfg.Seeds = strings.Split(join, ",")
	}
	o.bug = os.Getenv("MESHNODE_PLANT")
	cfg.Logger = zerolog.New(os.Stderr).With().Timestamp().Logger()
	if err := run(cfg, o, began); err != nil {
		fmt.Fprintln(os.Stderr, "bankworker:", err)
		os.Exit(1)
	}
}

// bankWorker is a node plus a client that submits transfers.
type bankWorker struct {
	o        options
	n        *node.Node
	box      *outbox.Box
	receipts *bank.Receipts
	began    time.Time

	mu  sync.Mutex
	out *json.Encoder
}

func run(cfg node.Config, o options, began time.Time) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	w := &bankWorker{o: o, began: began, out: json.NewEncoder(os.Stdout)}
	if err := w.injectBug(&cfg); err != nil {
		return err
	}
	if w.n, err = node.New(cfg); err != nil {
		return err
	}
	if w.box, err = outbox.Open(filepath.Join(o.data, cfg.Name), outbox.Config{Logger: cfg.Logger, Checkpoint: 256 << 10}); err != nil {
		return err
	}
	if w.receipts, err = bank.OpenReceipts(filepath.Join(o.data, cfg.Name+".receipts")); err != nil {
		return err
	}
	w.emit(Event{What: Recovered})
	bank.Serve(w.box, w.n)
	if err := w.box.Start(w.n); err != nil {
		return err
	}
	working, quiet := context.WithCancel(ctx)
	var all sync.WaitGroup
	all.Go(func() { w.load(working) }) // transfers are accepted before the node can execute them
	all.Go(func() { w.reportStatus(ctx) })
	go w.readCommands(ctx, quiet) // returns at EOF
	if err := w.n.Start(ctx); err != nil {
		return err
	}
	w.emit(Event{What: Ready})
	<-ctx.Done()
	all.Wait()
	return w.stop()
}

func (w *bankWorker) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	err := w.n.Stop(ctx)
	w.emit(Event{What: Stopped})
	return errors.Join(err, w.box.Close(), w.receipts.Close())
}

// readCommands executes the commands on standard input.
func (w *bankWorker) readCommands(ctx context.Context, quiet func()) {
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		switch in.Text() {
		case "open":
			if err := w.open(ctx); err != nil {
				fmt.Fprintln(os.Stderr, "bankworker: opening accounts:", err)
			} else {
				w.emit(Event{What: Opened})
			}
		case "quiet":
			quiet()
		}
	}
}
