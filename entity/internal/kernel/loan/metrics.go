package loan

import "github.com/meshnode/meshnode/internal/observability/metrics"

// stats are the metrics of a Service. collect describes each of them.
type stats struct {
	// These count the work of this node as a borrower.
	runs      metrics.Counter
	commits   metrics.Counter
	conflicts metrics.Counter
	busy      metrics.Counter
	failed    metrics.Counter
	wait      metrics.Histogram

	// These count its work as a lender.
	lent    metrics.Counter
	expired metrics.Counter
}

func (s *Service) collect(sink *metrics.Sink) {
	sink.Family("meshnode_transaction_runs_total",
		"Runs of handlers on borrowed participants. "+
			"Far more of them than commits means that a hot key makes transactions share batches.")
	sink.Counter(s.stats.runs.Load())

	sink.Family("meshnode_transaction_commits_total",
		"Batches of transactions that this node has committed. "+
			"If it stalls while waits grow, a participant or the store is slow.")
	sink.Counter(s.stats.commits.Load())

	sink.Family("meshnode_transaction_conflicts_total",
		"Batches that failed a version check, and ran again. "+
			"A sustained rate means that loans expire, or that nodes cannot reach each other.")
	sink.Counter(s.stats.conflicts.Load())

	sink.Family("meshnode_loans_total",
		"Entities that this node has lent to transactions. "+
			"A rate far above that of other nodes indicates a hot participant.")
	sink.Counter(s.stats.lent.Load())

	sink.Family("meshnode_loans_expired_total",
		"Lent entities that were not released in time. "+
			"An increase means that a borrower has crashed, frozen or lost its connection.")
	sink.Counter(s.stats.expired.Load())

	sink.Family("meshnode_loans_busy_total",
		"Requests for loans that gave up on a busy entity, so as not to delay the others. "+
			"An increase indicates slow handlers or a hot key.")
	sink.Counter(s.stats.busy.Load())

	sink.Family("meshnode_loans_failed_total",
		"Messages that a lender did not answer. "+
			"An increase means that a node is unreachable from this one.")
	sink.Counter(s.stats.failed.Load())

	sink.Family("meshnode_transaction_wait_seconds",
		"Time that a transaction has waited for its participants. "+
			"High values indicate slow handlers or a hot key.")
	sink.Histogram(&s.stats.wait)
}
