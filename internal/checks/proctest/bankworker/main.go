// Command bankworker is the node process of the crash tests. It serves the accounts of
// package bank, and makes transfers between them until it is killed.
//
//	bankworker -name node-1 -bind 127.0.0.1:7101 [-join ADDR,ADDR] -store URL|DIR -rate 100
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
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/proctest/bankworker/bank"
	"github.com/meshnode/meshnode/internal/checks/proctest/workerstore"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
)

// worker is a node plus a client that makes transfers.
type worker struct {
	n    *node.Node
	rate float64 // transfers per second
	seed uint64  // unique per process, because the ids of transfers contain it
	bug  string
}

func main() {
	cfg := node.Config{Cluster: "crash", Profile: membership.Local, Table: router.Params{Partitions: 512}}
	cfg.Limits.Damping = -1 // the tests restart nodes repeatedly
	cfg.Logger = zerolog.New(os.Stderr).With().Timestamp().Logger()
	var w worker
	flag.StringVar(&cfg.Name, "name", "", "name of the node")
	flag.StringVar(&cfg.Bind, "bind", node.DefaultBind, "ip:port")
	flag.IntVar(&cfg.Join.MinMembers, "expect", 0, "members to wait for")
	flag.Float64Var(&w.rate, "rate", 100, "transfers per second")
	flag.Uint64Var(&w.seed, "seed", 1, "random seed for transfers; unique per process")
	flag.StringVar(&w.bug, "plant", "", "a bug to inject")
	join := flag.String("join", "", "comma-separated seeds (ip:port)")
	location := flag.String("store", "", "URL of PostgreSQL, or directory of the built-in store")
	flag.Parse()
	if *join != "" {
		cfg.Seeds = strings.Split(*join, ",")
	}
	if err := w.run(cfg, *location); err != nil {
		fmt.Fprintln(os.Stderr, "bankworker:", err)
		os.Exit(1)
	}
}

func (w *worker) run(cfg node.Config, location string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := w.injectBug(&cfg); err != nil {
		return err
	}
	var err error
	if w.n, err = node.New(cfg); err != nil {
		return err
	}
	db, err := workerstore.Open(ctx, w.n, location)
	if err != nil {
		return err
	}
	defer db.Close()
	bank.Serve(entity.NewHost(w.n, entity.WithStore(db)))
	if err := w.n.Start(ctx); err != nil {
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
