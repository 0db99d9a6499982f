//go:build process && linux

// Command worker is the node process of the chaos and joining tests. It has three modes.
//
//	worker serve -name node-1 -bind 127.0.0.1:7101 [-join ADDR] -executed FILE
//	worker load  -name load-1 -join ADDR -rate 1100 [-once 0.2] [-hedge 30ms]
//	worker observers -name obs -bind 10.0.0.9:7200 -join ADDR -nodes 120
//
// serve runs a member with a small service and stops gracefully on SIGTERM. load calls that service
// until EOF on standard input, then prints a JSON report; the input line "mark NAME NANOSECONDS"
// records when a member was killed. observers starts many observer nodes on consecutive ports,
// prints "joined" and runs until it is killed.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture/workerflags"
	"github.com/meshnode/meshnode/transport"
)

// The messages of the test service.
type (
	// Request is a request for one key.
	Request struct {
		Key string `json:"key"`
		ID  string `json:"id"` // the server records it if the call is not idempotent
	}
	// Reply says which node served the call, and in which role.
	Reply struct {
		Node     string `json:"node"`
		Key      string `json:"key"`
		Owned    bool   `json:"owned"`    // the server owned the key by its own table when the call ran
		Failover bool   `json:"failover"` // the server took over for the owner
	}
)

func main() {
	if len(os.Args) < 2 {
		fail("want serve, load or observers")
	}
	flags := flag.NewFlagSet(os.Args[1], flag.ExitOnError)
	f := workerflags.Add(flags)
	var o options
	var observers int
	flags.IntVar(&observers, "nodes", 100, "number of observers")
	flags.StringVar(&o.executed, "executed", "", "file that records executed calls")
	flags.Float64Var(&o.rate, "rate", 1100, "calls per second")
	flags.Uint64Var(&o.seed, "seed", 1, "random seed for keys and methods")
	flags.Int64Var(&o.maxInFlight, "max-in-flight", 10_000, "calls in flight at which further calls are skipped")
	flags.IntVar(&o.keys, "keys", 5000, "number of keys")
	flags.Float64Var(&o.once, "once", 0, "fraction of calls that are not idempotent")
	flags.DurationVar(&o.hedge, "hedge", 30*time.Millisecond, "hedge delay for idempotent calls; 0 disables hedging")
	flags.DurationVar(&o.timeout, "timeout", 2*time.Second, "timeout of each call")
	flags.DurationVar(&o.moveGrace, "move-grace", 100*time.Millisecond, "how long after losing a partition a member may start one of its calls")
	flags.DurationVar(&o.work, "work", 0, "how long a handler takes")
	flags.StringVar(&o.values, "values", "", "also serve package values: plain; handoff; stateful, which adds a shard group; or stuck, whose exports never end")
	certs := flags.String("certs", "", "directory with ca.crt, NAME.crt and NAME.key; turns on TLS")
	if err := flags.Parse(os.Args[2:]); err != nil {
		fail(err.Error())
	}
	cfg := f.Node
	var err error
	if *certs != "" {
		cfg.Gossip.Insecure = true
		own := filepath.Join(*certs, cfg.Name)
		load := transport.CredentialFiles(own+".crt", own+".key", filepath.Join(*certs, "ca.crt"))
		if cfg.TLS, err = transport.NewTLS(transport.TLSConfig{Load: load}); err != nil {
			fail(err.Error())
		}
	}
	switch os.Args[1] {
	case "serve":
		err = serve(cfg, o)
	case "load":
		cfg.Observer = true
		err = load(cfg, o)
	case "observers":
		cfg.Observer = true
		err = runObservers(cfg, observers)
	default:
		err = fmt.Errorf("unknown mode: %s", os.Args[1])
	}
	if err != nil {
		fail(err.Error())
	}
}

// options holds the flags that do not configure the node.
type options struct {
	executed      string
	rate, once    float64
	keys          int
	maxInFlight   int64
	seed          uint64
	hedge         time.Duration
	timeout, work time.Duration
	moveGrace     time.Duration
	values        string
}

// methods returns the two methods. The first is idempotent, the second is not.
func methods(hedge time.Duration) (safe, once rpc.Method[Request, Reply]) {
	opts := []rpc.MethodOption{rpc.Idempotent()}
	if hedge > 0 {
		opts = append(opts, rpc.MethodPolicy(rpc.CallPolicy{Hedge: hedge}))
	}
	return rpc.NewMethod[Request, Reply]("chaos.Safe", opts...), rpc.NewMethod[Request, Reply]("chaos.Once")
}

func fail(why string) {
	fmt.Fprintln(os.Stderr, "worker:", why)
	os.Exit(1)
}
