package storeclient

import (
	"errors"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/observability/metrics"
)

// operation is an index into operations.
type operation int

const (
	opLoad operation = iota
	opCommit
	opClaim
	opList
	opCheck
)

var operations = [...]string{"load", "commit", "claim", "list", "check"}

// causes lists the labels of failed operations. The last one matches any error.
var causes = [...]struct {
	label string
	err   error
}{{"unavailable", store.ErrUnavailable}, {"read_only", store.ErrReadOnly}, {"full", store.ErrFull}, {"damaged", store.ErrDamaged}, {"other", nil}}

// causeOf returns the index of an error's cause in causes.
func causeOf(err error) int {
	i := 0
	for causes[i].err != nil && !errors.Is(err, causes[i].err) {
		i++
	}
	return i
}

type stats struct {
	durations [len(operations)]metrics.Histogram
	failures  [len(operations)][len(causes)]metrics.Counter

	committed, conflicts, rejected, unknown metrics.Counter // transactions
	largeReads, largeTxns                   metrics.Counter
}

func (c *Client) Collect(s *metrics.Sink) {
	s.Family("meshnode_store_duration_seconds", "Duration of store operations; a load or a commit is one batch. Every call to a durable entity waits for a commit, so this bounds its latency.", "operation")
	for op, name := range operations {
		s.Histogram(&c.stats.durations[op], name)
	}
	s.Family("meshnode_store_failures_total", "Failed store operations. Calls to durable entities wait and then fail while this increases.", "operation", "cause")
	for op, name := range operations {
		for i, cause := range causes {
			s.Counter(c.stats.failures[op][i].Load(), name, cause.label)
		}
	}
	s.Family("meshnode_store_transactions_total", "Transactions by outcome. Conflicts are normal while keys move; a sustained rate means that two nodes serve the same keys.", "outcome")
	s.Counter(c.stats.committed.Load(), "committed")
	s.Counter(c.stats.conflicts.Load(), "conflict")
	s.Counter(c.stats.rejected.Load(), "rejected")
	s.Counter(c.stats.unknown.Load(), "unknown")
	s.Family("meshnode_store_large_requests_total", "Reads and transactions that were batched apart from the others, because they have many bytes, rows or messages.", "operation")
	s.Counter(c.stats.largeReads.Load(), operations[opLoad])
	s.Counter(c.stats.largeTxns.Load(), operations[opCommit])
	s.Family("meshnode_store_overdue_batches_total", "Batches of ordinary size that took over three times the recent latency, so that the next one did not wait for them. A high share means that the store stalls.", "operation")
	s.Counter(c.loads.overdueBatches(), operations[opLoad])
	s.Counter(c.commits.overdueBatches(), operations[opCommit])
}
