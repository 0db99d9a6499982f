//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
)

// callDeadline is the default timeout of a call, which the load does not change.
const callDeadline = node.DefaultCallTimeout

// outcome classifies a finished call.
type outcome int

const (
	succeeded outcome = iota // within callDeadline
	rejected                 // by a node, as not executed
	timedOut                 // or succeeded too late
	refused                  // by a limit of the gateway, or the connection broke
	failed                   // otherwise
	outcomes
)

// callResult describes a finished call. Its times are since the start of the load.
type callResult struct {
	due     time.Duration // when the call should have been sent
	sent    time.Duration
	done    time.Duration
	outcome outcome
	problem string // empty if it has succeeded
}

func (r callResult) latency() time.Duration { return r.done - r.due }

// phase is a period with a constant rate of arrivals.
type phase struct {
	rate     float64 // calls per second
	duration time.Duration
}

func seededRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// arrivals calls yield with the times of a Poisson process, until yield returns false.
func arrivals(random *rand.Rand, phases []phase, yield func(due time.Duration) bool) {
	var start time.Duration
	for _, p := range phases {
		gap := func() time.Duration { return time.Duration(random.ExpFloat64() / p.rate * float64(time.Second)) }
		for due := start + gap(); due < start+p.duration; due += gap() {
			if !yield(due) {
				return
			}
		}
		start += p.duration
	}
}

// poissonLoad is a load whose calls are sent on schedule, however many are in flight, and never retried.
type poissonLoad struct {
	gateways []*gatewayClient
	method   string
	body     string
	keys     int
	seed     uint64
}

// run sends calls until the phases end or ctx is done, and waits for their results.
func (l poissonLoad) run(ctx context.Context, phases []phase) (results []callResult) {
	var (
		mu    sync.Mutex
		calls sync.WaitGroup
	)
	random := seededRandom(l.seed)
	began := time.Now()
	arrivals(random, phases, func(due time.Duration) bool {
		gateway := l.gateways[random.IntN(len(l.gateways))]
		path := callPath(l.method, random.IntN(l.keys))
		time.Sleep(due - time.Since(began))
		calls.Go(func() {
			r := callResult{due: due, sent: time.Since(began)}
			response, err := gateway.post(path, l.body)
			r.done = time.Since(began)
			r.outcome, r.problem = classify(response, err, r.latency())
			mu.Lock()
			defer mu.Unlock()
			results = append(results, r)
		})
		return ctx.Err() == nil
	})
	calls.Wait()
	return results
}

func callPath(method string, key int) string {
	return fmt.Sprintf("/v1/call/%s?key=key-%d", method, key)
}

func classify(r gatewayResponse, err error, latency time.Duration) (o outcome, problem string) {
	tryLater := r.status == http.StatusTooManyRequests || r.status == http.StatusServiceUnavailable
	switch {
	case err != nil:
		return refused, err.Error()
	case r.status == http.StatusOK && latency <= callDeadline:
		return succeeded, ""
	case r.status == http.StatusOK:
		return timedOut, "the reply came after the deadline"
	case r.status == http.StatusGatewayTimeout:
		return timedOut, r.body
	case tryLater && r.outcome == "not-executed":
		return rejected, r.body
	case tryLater && r.outcome == "":
		return refused, r.body
	}
	return failed, r.body
}

// tally summarizes calls. The zero value is ready to use.
type tally struct {
	total     int
	counts    [outcomes]int
	latencies [outcomes]benchkit.Histogram
	problems  [outcomes]string   // an example of each
	lags      benchkit.Histogram // how late the calls were sent
}

// tallyOf summarizes the results that finished from one time until another.
func tallyOf(results []callResult, from, until time.Duration) *tally {
	t := new(tally)
	for _, r := range results {
		if from <= r.done && r.done < until {
			t.total++
			t.lags.Add(r.sent - r.due)
			t.counts[r.outcome]++
			t.latencies[r.outcome].Add(r.latency())
			t.problems[r.outcome] = r.problem
		}
	}
	return t
}

func (t *tally) failures() int { return t.total - t.counts[succeeded] }

// gatewayClient has one HTTP/1.1 connection for each request in flight to one gateway, as the SDKs do.
// It is safe for concurrent use.
type gatewayClient struct {
	url string

	mu   sync.Mutex
	idle []*counterConn // the last one was used most recently
}

type gatewayResponse struct {
	status  int
	outcome string // the header Mesh-Outcome
	body    string
}

func (g *gatewayClient) post(path, body string) (gatewayResponse, error) {
	conn, err := g.take()
	if err != nil {
		return gatewayResponse{}, err
	}
	response, err := conn.exchange(path, body)
	if err != nil {
		_ = conn.Close()
		return gatewayResponse{}, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.idle = append(g.idle, conn)
	return response, nil
}

func (g *gatewayClient) take() (*counterConn, error) {
	g.mu.Lock()
	if len(g.idle) == 0 {
		g.mu.Unlock()
		return dialCounter(context.Background(), g.url)
	}
	defer g.mu.Unlock()
	conn := g.idle[len(g.idle)-1]
	g.idle = g.idle[:len(g.idle)-1]
	return conn, nil
}

func (g *gatewayClient) closeIdle() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, conn := range g.idle {
		_ = conn.Close()
	}
	g.idle = nil
}

func (c *counterConn) exchange(path, body string) (gatewayResponse, error) {
	if err := c.writePost(path, body); err != nil {
		return gatewayResponse{}, err
	}
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return gatewayResponse{}, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return gatewayResponse{resp.StatusCode, resp.Header.Get("Mesh-Outcome"), strings.TrimSpace(string(text))}, err
}
