//go:build process && linux

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	minCalls    = 100     // are sent, however soon the load is stopped
	maxOutcomes = 1 << 18 // latest outcomes kept for the report: 16 MiB, four minutes
)

// loader sends calls at a fixed rate, whatever their outcome.
type loader struct {
	n          *node.Node
	o          options
	safe, once rpc.Method[Request, Reply]
	report     Report
	inFlight   atomic.Int64
	calls      sync.WaitGroup

	mu   sync.Mutex
	done []outcome // a ring buffer once it is full
}

// outcome describes one successful call.
type outcome struct {
	began, ended time.Time // began is the scheduled send time
	owner        string    // owner of the key in the caller's table when the call was sent
	byOwner      bool      // the owner answered, and no other node
}

// load sends calls until EOF on standard input, then prints the report.
func load(cfg node.Config, o options) error {
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	start, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := n.Start(start); err != nil {
		return err
	}
	defer n.Close()
	l := &loader{n: n, o: o}
	l.safe, l.once = methods(o.hedge)
	fmt.Println("ready")
	marks := make(chan []mark, 1)
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		marks <- readMarks()
	}()
	l.run(ctx)
	l.calls.Wait()
	l.report.Stats = n.Stats()
	l.report.finish(l.done, <-marks)
	return json.NewEncoder(os.Stdout).Encode(&l.report)
}

// mark records when a member was killed.
type mark struct {
	name string
	at   time.Time
}

func readMarks() (marks []mark) {
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() {
		var m mark
		var ns int64
		if _, err := fmt.Sscanf(strings.TrimSpace(in.Text()), "mark %s %d", &m.name, &ns); err == nil {
			m.at = time.Unix(0, ns)
			marks = append(marks, m)
		}
	}
	return marks
}

// run sends calls until ctx is done, and at least minCalls. At each tick it sends all calls that are due.
func (l *loader) run(ctx context.Context) {
	random := rand.New(rand.NewPCG(l.o.seed, 7))
	began := time.Now()
	var sent, started int // sent includes the skipped calls
	defer func() { l.report.Seconds = time.Since(began).Seconds() }()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil || started < minCalls {
		<-tick.C
		for due := int(time.Since(began).Seconds() * l.o.rate); sent < due; sent++ {
			at := began.Add(time.Duration(float64(sent+1) / l.o.rate * float64(time.Second)))
			key := fmt.Sprint("key-", random.IntN(l.o.keys))
			id := fmt.Sprint(l.n.Name(), "-", sent)
			isOnce := random.Float64() < l.o.once
			if l.inFlight.Add(1) > l.o.maxInFlight {
				l.inFlight.Add(-1)
				continue
			}
			started++
			l.calls.Go(func() {
				defer l.inFlight.Add(-1)
				l.call(at, key, id, isOnce)
			})
		}
	}
}

// call makes the call that was due at the given time. Delays in this process count toward the
// call's latency as well.
func (l *loader) call(due time.Time, key, id string, isOnce bool) {
	ctx, cancel := context.WithTimeout(context.Background(), l.o.timeout)
	defer cancel()
	method := l.safe
	if isOnce {
		method = l.once
	}
	_, owner := l.n.ClusterTable().Lookup(key)
	o := outcome{began: due, owner: owner}
	reply, err := method.Call(ctx, l.n, &Request{Key: key, ID: id}, rpc.Key(key))
	o.ended = time.Now()
	if err != nil {
		l.fail(isOnce, fmt.Errorf("key %s, owner %s, after %v: %w", key, owner, o.ended.Sub(o.began).Round(time.Millisecond), err))
		return
	}
	o.byOwner = reply.Node == owner
	l.mu.Lock()
	defer l.mu.Unlock()
	l.report.count(reply, key, isOnce)
	if len(l.done) < maxOutcomes {
		l.done = append(l.done, o)
		return
	}
	l.done[l.report.Forgotten%maxOutcomes] = o
	l.report.Forgotten++
}

func (l *loader) fail(isOnce bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.report.fail(isOnce, err)
}
