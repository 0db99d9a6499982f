//go:build process && linux

// Package workload has the loads that several folders put on a cluster, and that need no entities. Each runs from its
// Start function until its method Check, which fails the test unless the cluster has kept its promises.
//
// This package is unstable.
package workload

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// Requests makes about 500 HTTP requests per second, for 500 keys.
type Requests struct {
	t     *testing.T
	stop  func()
	count atomic.Int64

	mu     sync.Mutex
	failed map[string]int // by the result of Request
}

// StartRequests makes the requests that next returns, each with the body. It returns once they are under way.
func StartRequests(t *testing.T, body string, next func(key int) (method, url string)) *Requests {
	ctx, callers, stop := fixture.Background(t)
	r := &Requests{t: t, stop: stop, failed: map[string]int{}}
	for range 8 {
		callers.Go(func() {
			for tick := time.Tick(16 * time.Millisecond); ctx.Err() == nil; <-tick {
				method, url := next(rand.IntN(500))
				if failure := Request(method, url, body); failure != "" {
					r.mu.Lock()
					r.failed[failure]++
					r.mu.Unlock()
				}
				r.count.Add(1)
			}
		})
	}
	r.AwaitCalls(200)
	return r
}

// AwaitCalls waits until n further requests have completed.
func (r *Requests) AwaitCalls(n int64) {
	r.t.Helper()
	want := r.count.Load() + n
	testkit.Eventually(r.t, testkit.Timeout, "the requests complete", func() bool { return r.count.Load() >= want })
}

// StartCalls is StartRequests for calls through the gateways of some nodes. call is a method with a query, such as
// "cart.Show?idempotent".
func StartCalls(t *testing.T, call, body string, through ...*fixture.Node) *Requests {
	return StartRequests(t, body, func(key int) (method, url string) {
		return http.MethodPost, fmt.Sprintf("%s/v1/call/%s&key=customer-%d", through[rand.IntN(len(through))].URL, call, key)
	})
}

var requestClient = &http.Client{Timeout: testkit.Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// Request makes one request. It returns "" for status 200, and otherwise a text such as "POST: 502 unknown BODY".
func Request(method, url, body string) (failure string) {
	req, _ := http.NewRequest(method, url, strings.NewReader(body)) // The URL is valid.
	resp, err := requestClient.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err.Error()
	case resp.StatusCode != http.StatusOK:
		return fmt.Sprintf("%s: %d %s %s", method, resp.StatusCode, resp.Header.Get("Mesh-Outcome"), text)
	}
	return ""
}

// Check ends the load. Every failure must begin with one of the allowed texts.
func (r *Requests) Check(allowed ...string) {
	r.t.Helper()
	r.stop()
	unexpected := 0
	for failure, times := range r.failed {
		if slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(failure, prefix) }) {
			continue
		}
		if unexpected < 5 {
			r.t.Errorf("%d times %s", times, failure)
		}
		unexpected += times
	}
	r.t.Logf("%d requests, %d unexpected failures", r.count.Load(), unexpected)
}
