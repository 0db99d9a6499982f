package quota

import (
	"fmt"
	"net/http"
	"sync"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/observability/metrics"
)

// Shares divides a resource among the services whose calls hold it. The calls to an overloaded service
// wait until their deadline, and would otherwise leave nothing for other services and for health checks.
// It is safe for concurrent use.
//
// Invariant: held has no zero values. A service that holds nothing is never refused.
type Shares struct {
	what    string // for errors
	refused *metrics.Counter

	mu   sync.Mutex
	held map[string]int64 // nil until the first call, because most sockets are idle
}

// Reserve charges a service for n units that a call has already taken from the resource, of which free
// units remain. Call release once.
func (s *Shares) Reserve(service string, n, free int64) (release func(), err error) {
	if n == 0 {
		return func() {}, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if exceedsShare(s.held[service], n, free) {
		s.refused.Add(1)
		text := fmt.Sprintf("the calls in flight to %.128q have used up their share of %s; try again", service, s.what)
		return nil, problem.RetryLater(http.StatusTooManyRequests, text)
	}
	if s.held == nil {
		s.held = map[string]int64{}
	}
	s.held[service] += n
	return func() { s.release(service, n) }, nil
}

func (s *Shares) release(service string, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held[service] -= n
	if s.held[service] == 0 {
		delete(s.held, service)
	}
}
