//go:build process && linux

// Command bankworker is the node process of the crash tests. It serves the accounts of
// package bank, and makes transfers between them until it is killed.
//
//	bankworker -name node-1 -bind 127.0.0.1:7101 [-join ADDR,ADDR] -store builtin -data-dir DIR -rate 100
//
// Once it has joined, it prints "ready", and then one check.Receipt per line as JSON. The input
// line "deposit" funds the accounts. After the input line "quiet", it completes its calls and prints
// "quiet". SIGTERM stops it gracefully.
//
// The flag -plant injects a bug, to show that the tests detect it. See inject.go.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/bank"
	"github.com/meshnode/meshnode/entity/tests/internal/workerstore"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture/workerflags"
)

// worker is a node plus a client that makes transfers.
type worker struct {
	n    *node.Node
	rate float64 // transfers per second
	seed uint64  // unique per process, because the ids of transfers contain it
	bug  string
}

func main() {
	f := workerflags.Add(flag.CommandLine)
	f.Node.Table.Partitions = 512
	var w worker
	flag.Float64Var(&w.rate, "rate", 100, "transfers per second")
	flag.Uint64Var(&w.seed, "seed", 1, "random seed for transfers; unique per process")
	flag.StringVar(&w.bug, "plant", "", "a bug to inject")
	flag.Parse()
	if err := w.run(f); err != nil {
		fmt.Fprintln(os.Stderr, "bankworker:", err)
		os.Exit(1)
	}
}

func (w *worker) run(f *workerflags.Flags) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := w.injectBug(&f.Node); err != nil {
		return err
	}
	var err error
	if w.n, err = node.New(f.Node); err != nil {
		return err
	}
	db, err := workerstore.Open(ctx, w.n, f.Store, f.DataDir)
	if err != nil {
		return err
	}
	defer db.Close()
	bank.Serve(entity.NewHost(w.n, entity.WithStore(db)))
	if err := w.n.Start(ctx); ctx.Err() != nil {
		return errors.New("interrupted during its start")
	} else if err != nil {
		return err
	}
	fmt.Println("ready")
	working, quiet := context.WithCancel(ctx)
	go w.readCommands(ctx, quiet) // returns at EOF
	w.load(ctx, working)
	fmt.Println("quiet")
	<-ctx.Done()
	leaving, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return w.n.Stop(leaving)
}

// readCommands executes the commands on standard input.
func (w *worker) readCommands(ctx context.Context, quiet func()) {
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		switch in.Text() {
		case "deposit":
			w.deposit(ctx)
		case "quiet":
			quiet()
		}
	}
}
