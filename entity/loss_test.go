package entity_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// replicated is a primary whose standby gets each commit until it lags. In virtual time, both assign the same versions.
type replicated struct {
	store.Store
	standby           store.Store
	lagging, promoted atomic.Bool
	evidence          string // for Info.Lost after the promotion
}

func (r *replicated) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	if r.promoted.Load() {
		return r.standby.Load(ctx, reads)
	}
	return r.Store.Load(ctx, reads)
}

func (r *replicated) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	if r.promoted.Load() {
		return r.standby.Commit(ctx, txns)
	} else if !r.lagging.Load() {
		_, _ = r.standby.Commit(ctx, txns)
	}
	return r.Store.Commit(ctx, txns)
}

func (r *replicated) Info(ctx context.Context) (store.Info, error) {
	info, err := r.Store.Info(ctx)
	if r.promoted.Load() {
		info.Lost = r.evidence
	}
	return info, err
}

func wantLossReported(t *testing.T, h *harness, n *node.Node, want bool) {
	t.Helper()
	status, err := admin.StoreStatus.Call(t.Context(), n, nil, rpc.Peer(n.Name()))
	if err != nil {
		t.Fatal(err)
	}
	var metrics strings.Builder
	_ = n.WriteMetrics(&metrics)
	logged, measured := strings.Contains(h.log.String(), "lost acknowledged commits"), strings.Contains(metrics.String(), "\nmeshnode_store_commits_lost 1")
	if logged != want || measured != want || (len(status.Warnings) > 0) != want {
		t.Errorf("the loss is in the log: %t, in the metric: %t, in the status: %q; want %t", logged, measured, status.Warnings, want)
	}
}

func TestLostCommitsAreReportedAndLeaveTheCaches(t *testing.T) {
	for name, evidence := range map[string]string{"found by a call": "", "found by the store": "a new timeline"} {
		t.Run(name, func(t *testing.T) {
			runDurable(t, func(t *testing.T, h *harness) {
				db := &replicated{Store: store.NewMemory(), standby: store.NewMemory(), evidence: evidence}
				l := newLedger(h)
				serveLedger := h.extra
				show := serveShow(h)
				serveCached := h.extra
				h.store, h.extra = db, func(n *node.Node) { serveLedger(n); serveCached(n) }
				n := h.start("a")
				for _, want := range []string{"[0] [{a 0} {b 0}]", "[0 1] [{a 1} {b 1}]"} {
					h.deposit(n, "written", 1)
					h.deposit(n, "read", 1)
					h.mustDo(n, "rows", "write")
					l.want(n, "rows", "show", want)
					db.lagging.Store(true)
				}
				db.promoted.Store(true)
				time.Sleep(2 * time.Second)
				wantLossReported(t, h, n, evidence != "")

				if got := h.deposit(n, "written", 10); got != 11 {
					t.Errorf("a balance of %d; want 11", got)
				}
				if got, err := show.Call(t.Context(), n, "read", nil); err != nil || *got != 1 {
					t.Errorf("the cached read lacks the surviving state: %v", err)
				}
				l.want(n, "rows", "show", "[0] [{a 0} {b 0}]")
				wantLossReported(t, h, n, true)
			})
		})
	}
}
