// Command overload is the Go app of "bench overload": a node with default settings, the built-in store
// and a gateway. It imports only meshnode's modules, so that another checkout can build this file.
//
// The apps of all languages have the same two durable kinds, whose state is a count:
//
//   - busy.Work does the work that its request describes, and increments the count.
//   - busy.Arm sets a timer that calls Work, and busy.Count returns the count.
//   - other.Add increments the count at once.
//
// They append "start PID" to the file $BENCH_LOG when they start, and "run" when logged work starts.
// $BENCH_CONCURRENCY is the concurrency of busy.Work: a number, "auto", or empty.
package main

import (
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"log"
	"math"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type state struct{ Count int }

// work is the request of busy.Work.
type work struct {
	// Shape is "block", which holds the app's thread; "pool", which waits for a slot and holds it; or
	// "sleep". Go has no such thread, so here "block" computes.
	Shape  string `json:"shape"`
	MS     int    `json:"ms"`
	Slots  int    `json:"slots"`
	Logged bool   `json:"logged"`
}

type armRequest struct {
	At   string `json:"at"` // RFC 3339
	Work work   `json:"work"`
}

var (
	busy     = entity.New[state]("busy")
	doWork   = entity.NewMethod[work, int](busy, "Work", workOptions()...)
	arm      = entity.NewMethod[armRequest, struct{}](busy, "Arm")
	getCount = entity.NewMethod[struct{}, int](busy, "Count")
	other    = entity.New[state]("other")
	add      = entity.NewMethod[struct{}, int](other, "Add")
)

func workOptions() []entity.MethodOption {
	text := os.Getenv("BENCH_CONCURRENCY")
	if text == "" {
		return nil
	}
	slots, err := strconv.Atoi(text)
	if err != nil {
		slots = rpc.Auto
	}
	return []entity.MethodOption{rpc.Concurrency(slots)}
}

func main() {
	var cfg node.Config
	flag.StringVar(&cfg.Name, "name", "", "the node's name")
	flag.StringVar(&cfg.Bind, "bind", "", "the node's address")
	seed := flag.String("join", "", "the address of a member to join")
	httpAddr := flag.String("http", "", "the gateway's address")
	dir := flag.String("data-dir", "", "the directory of the built-in store")
	flag.Parse()
	cfg.Seeds = []string{*seed}
	log.Fatal(run(context.Background(), cfg, *httpAddr, *dir))
}

func run(ctx context.Context, cfg node.Config, httpAddr, dir string) error {
	logFile, err := os.OpenFile(os.Getenv("BENCH_LOG"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	fmt.Fprintln(logFile, "start", os.Getpid())
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	store, err := builtin.Open(n, builtin.Config{Dir: dir})
	if err != nil {
		return err
	}
	a := &app{log: logFile, hashTime: measureHash()}
	a.register(entity.NewHost(n, entity.WithStore(store)))
	g := gateway.New(n, gateway.Config{})
	if err := n.Start(ctx); err != nil {
		return err
	}
	l, err := net.Listen("tcp", httpAddr)
	if err != nil {
		return err
	}
	return g.Serve(ctx, l, nil, nil)
}

type app struct {
	log      *os.File
	hashTime time.Duration // the CPU time of one call of hash

	mu          sync.Mutex
	slotsFreeAt []time.Time
}

func (a *app) register(host *entity.Host) {
	doWork.Handle(host, func(_ *entity.Context, s *state, w *work) (*int, error) {
		a.perform(w)
		s.Count++
		return &s.Count, nil
	})
	arm.Handle(host, func(ctx *entity.Context, _ *state, r *armRequest) (*struct{}, error) {
		at, err := time.Parse(time.RFC3339, r.At)
		if err != nil {
			return nil, err
		}
		return nil, doWork.SetTimer(ctx, "work", entity.At(at), &r.Work)
	})
	getCount.Handle(host, func(_ *entity.Context, s *state, _ *struct{}) (*int, error) { return &s.Count, nil })
	add.Handle(host, func(_ *entity.Context, s *state, _ *struct{}) (*int, error) {
		s.Count++
		return &s.Count, nil
	})
}

// perform ignores cancellation, as handlers commonly do.
func (a *app) perform(w *work) {
	if w.Logged {
		fmt.Fprintln(a.log, "run")
	}
	d := time.Duration(w.MS) * time.Millisecond
	switch w.Shape {
	case "block":
		for range d / a.hashTime { // not until a time, which would also pass while this waits for a CPU
			hash()
		}
	case "pool":
		time.Sleep(time.Until(a.bookSlot(d, w.Slots)))
	case "sleep":
		time.Sleep(d)
	}
}

// bookSlot books the earliest free slot for d, and returns the end of the booking. So the pool serves in
// order of arrival, keeps canceled waiters, and loses no capacity to late wake-ups.
func (a *app) bookSlot(d time.Duration, slots int) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.slotsFreeAt) < slots {
		a.slotsFreeAt = append(a.slotsFreeAt, time.Time{})
	}
	slices.SortFunc(a.slotsFreeAt, time.Time.Compare)
	start := time.Now()
	if a.slotsFreeAt[0].After(start) {
		start = a.slotsFreeAt[0]
	}
	a.slotsFreeAt[0] = start.Add(d)
	return a.slotsFreeAt[0]
}

func hash() {
	var sum [sha256.Size]byte
	for range 500 {
		sum = sha256.Sum256(sum[:])
	}
}

// measureHash returns the shortest of many trials, because others include waits for a CPU.
func measureHash() time.Duration {
	shortest := time.Duration(math.MaxInt64)
	for range 200 {
		began := time.Now()
		hash()
		shortest = min(shortest, time.Since(began))
	}
	return max(shortest, time.Microsecond)
}
