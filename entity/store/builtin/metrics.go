package builtin

import (
	"fmt"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/node/admin"
)

func gauge(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

func (s *Store) collect(out *metrics.Sink) {
	r := s.report()
	out.Family("meshnode_raft_directory", "1 for the condition of this node's directory of the built-in store. A copy can be both running and damaged. Alert on any but opening, empty and running.", "condition")
	for _, c := range []condition{opening, empty, running, failing, outdated, salvaging, damaged, copied, superseded} {
		out.Gauge(gauge(r.Condition == c || c == damaged && r.isDamaged()), string(c))
	}
	status := r.Status
	if r.Condition != running {
		status = nil
	}
	out.Family("meshnode_raft_leader", "1 if this node leads the built-in store. Alert if the sum over the cluster is 0.")
	out.Gauge(gauge(status.Leads()))
	out.Family("meshnode_raft_refusing", "1 if this node leads but rejects writes: the store has never had all its replicas, has two histories, or is nearly full.")
	out.Gauge(gauge(status.Leads() && r.Refusal != ""))
	collectReplica(out, status)
	out.Family("meshnode_raft_comparison_failed", "1 if the replicas have diverged, or one has missed the comparisons of two days. Only the leader reports it. Alert on 1.", "reason", "detail")
	var warnings []admin.Warning
	if status.Leads() {
		warnings = s.savedWarnings(s.ctx)
	}
	for _, w := range warnings {
		out.Gauge(1, string(w.Type), fmt.Sprintf("%.256s", w.Text))
	}
	if len(warnings) == 0 {
		out.Gauge(0, "", "")
	}
	out.Family("meshnode_raft_elections_won_total", "Times that this node became the leader. A steady rate means a slow disk, a busy CPU or a lossy network.")
	out.Counter(s.stats.Elections.Load())
	out.Family("meshnode_raft_snapshots_total", "Snapshots transferred to a new or lagging replica.", "direction")
	out.Counter(s.stats.SnapshotsSent.Load(), "sent")
	out.Counter(s.stats.SnapshotsReceived.Load(), "received")
	out.Family("meshnode_raft_rejected_total", "Requests of the store's protocol that were malformed, or came from a caller that is not a member.", "reason")
	out.Counter(s.malformed.Load(), "malformed")
	out.Counter(s.denied.Load(), "not_member")
	out.Family("meshnode_raft_items_read_total", "Items that this node's replica has read for requests and exports. Many more than calls indicate scans.")
	out.Counter(s.stats.ItemsRead.Load())
	out.Family("meshnode_raft_sync_seconds", "Time to write and sync the redo log. It bounds the latency of every commit.")
	out.Histogram(&s.stats.Syncs)
	out.Family("meshnode_raft_checkpoint_seconds", "Time to save a checkpoint. Commits wait if the next one is due before it is done.")
	out.Histogram(&s.stats.Checkpoints)
}

// collectReplica adds the metrics of a running replica. If status is nil, they have no samples.
func collectReplica(out *metrics.Sink, status *replica.Status) {
	out.Family("meshnode_raft_tolerated_failures", "Voters that can still fail before the store stops. Only the leader reports it. Alert on 0.")
	if status.Leads() {
		out.Gauge(float64(status.Config.Slack(func(m roster.Member) bool { return status.Progress[m.ID].CaughtUp })))
	}
	out.Family("meshnode_raft_applied_index", "The last log entry that this node's replica has applied. The difference to the leader's is its lag.")
	if status != nil {
		out.Gauge(float64(status.Applied))
	}
	out.Family("meshnode_raft_disk_low", "1 if less than the reserve is free on the replica's volume. The store rejects new data once its majority depends on such voters.")
	if status != nil {
		out.Gauge(gauge(status.LowSpace))
	}
	out.Family("meshnode_raft_disk_free_bytes", "Free space on the replica's volume, including the space that it has reserved. Alert if its trend reaches zero.")
	if status != nil && status.Free > 0 {
		out.Gauge(float64(status.Free))
	}
	out.Family("meshnode_raft_scrub_age_seconds", "Time since the last complete scrub of this node's replica began. There is one each day.")
	if status != nil {
		out.Gauge(status.ScrubAge.Seconds())
	}
	out.Family("meshnode_raft_size_bytes", "Size of the replica's database and redo log.")
	if status != nil {
		out.Gauge(float64(status.Bytes))
	}
}
