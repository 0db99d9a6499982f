package replica

import (
	"context"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/meshnode/meshnode/internal/base/pause"
)

// A commit waits only for the fastest majority. The other followers get their appends in batches, which saves most of
// their messages and syncs. If a fast follower stalls, one commit takes maxGather longer, and then another has its place.
const (
	maxGather = 10 * time.Millisecond
	// maxGatherBytes is the size of an append whose bytes cost more than its message and its sync.
	maxGatherBytes = 32 << 10
)

// markUnneeded finds the followers without which the leader has committed its latest entry.
func (r *Replica) markUnneeded() {
	commit := r.node.BasicStatus().GetCommit()
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if p := r.peers[id]; p != nil {
			p.setUnneeded(!pr.IsLearner && pr.State == tracker.StateReplicate && pr.Match < commit)
		}
	})
}

// resetUnneeded lets all followers compete for the next commit, because another may be the fastest by now.
func (r *Replica) resetUnneeded() {
	for _, p := range r.peers {
		p.setUnneeded(false)
	}
}

func (p *peer) setUnneeded(unneeded bool) {
	if was := p.unneeded.Swap(unneeded); was && !unneeded {
		pause.Wake(p.sendNow)
	}
}

func isLarge(m *raftpb.Message) bool { return proto.Size(m) > maxGatherBytes }

// gather lets more appends queue behind first, until commits wait for the peer or an append is large. A batch of
// large appends would delay everything else on the link, which is what writing values in pieces avoids.
func (p *peer) gather(ctx context.Context, first *raftpb.Message) {
	if len(first.Entries) == 0 || !p.unneeded.Load() || isLarge(first) {
		return
	}
	select {
	case <-time.After(maxGather):
	case <-p.sendNow:
	case <-ctx.Done():
	}
}
