package usage

import (
	"context"

	"github.com/meshnode/meshnode/entity/internal/kernel/runtime"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// Serve serves admin.UserUsage, and the metrics.
func (l *Ledger) Serve(r rpc.Registrar, registry *metrics.Registry) {
	admin.UserUsage.Handle(r, l.serveReport)
	registry.Add(l.collect)
}

func (l *Ledger) serveReport(ctx context.Context, req *admin.UserUsageRequest) (*admin.UserUsageReply, error) {
	ctx, cancel := context.WithTimeout(ctx, runtime.TimeLeft(ctx)/2)
	defer cancel()
	return l.Report(ctx, req), nil
}

func (l *Ledger) collect(s *metrics.Sink) {
	s.Family("meshnode_user_storage_refused_total", "Calls and messages refused because their user has reached the quota of stored bytes. 'meshnode user top' names the users.")
	s.Counter(l.Refused.Load())
}
