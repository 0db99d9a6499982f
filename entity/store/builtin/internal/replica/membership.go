package replica

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
)

// Status describes a replica. It is immutable.
type Status struct {
	Identity
	Term     uint64
	Leader   uint64 // the id of the leader that it follows, or its own; 0 if there is none
	Writable bool   // it would accept writes as the leader
	Config   roster.Config

	Applied   uint64
	Last      uint64 // the index of its last log entry
	LastTerm  uint64 // the term of that entry
	LastWrite int64  // the time of its last write, in Unix microseconds
	Bytes     int64  // of its files
	Format    int    // see state.Counters; at least state.BaseFormat

	Free      int64 // bytes on its volume; 0 if that is unknown
	LowSpace  bool  // less than its reserve is free
	Deleted   bool  // its files were deleted, and it has yet to write them again
	NoRoom    bool  // it needs a snapshot, which does not fit beside its state
	Full      bool  // it leads, and rejects transactions that grow the store
	Capacity  int64 // the bytes to which its database can grow; 0 if that is unknown
	Shortfall int64 // the bytes that its volume lacks for a compaction

	Damage   string        // what is wrong with its file; empty if nothing is known
	Gaps     []kv.Gap      // some of the damaged keys
	ScrubAge time.Duration // since its last complete scrub began

	Progress map[uint64]Progress // by replica; only a leader has it

	at time.Time // when it was published; zero on other nodes
}

// Leads reports whether the replica believes that it is the leader.
func (s *Status) Leads() bool { return s != nil && s.Leader == s.ID }

// Progress is the leader's view of a replica.
type Progress struct {
	Lag      uint64        // entries that it has not acknowledged
	Silent   time.Duration // since its last response to this leader
	CaughtUp bool
}

// maxLag is the number of unacknowledged entries up to which a replica counts as caught up.
const maxLag = 256

// Status returns the replica's status as of its latest tick.
func (r *Replica) Status() *Status { return r.status.Load() }

// IsStalled reports whether the replica has not ticked for several election timeouts, so that its
// status is stale. Only the disk blocks it for so long.
func (r *Replica) IsStalled() bool { return time.Since(r.Status().at) > 5*r.cfg.ElectionTimeout }

func (r *Replica) publish() *Status {
	basic := r.node.BasicStatus()
	s := &Status{
		Identity:  r.id,
		Term:      basic.GetTerm(),
		Leader:    basic.Lead,
		Writable:  r.isWritable(),
		Config:    r.applied.Config,
		Applied:   r.applied.Applied,
		Last:      r.lastIndex(),
		LastWrite: max(r.machine.Now, r.lastWrite),
		Bytes:     r.machine.DB.Size() + r.log.Size(),
		Format:    max(r.machine.Format, state.BaseFormat),
		Free:      r.space.free,
		LowSpace:  r.space.low,
		Deleted:   r.space.deleted,
		NoRoom:    r.space.noRoom,
		Capacity:  r.capacity(),
		Shortfall: r.shortfall(),
		Damage:    r.health.damage,
		Gaps:      r.health.gaps,
		ScrubAge:  time.Since(r.health.verified),
		at:        time.Now(),
	}
	s.LastTerm, _ = r.storage.Term(s.Last) // never fails for the last index
	if s.Leads() {
		s.Full = r.isFull()
		s.Progress = map[uint64]Progress{s.ID: {CaughtUp: true}}
		r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
			if p := r.peers[id]; p != nil {
				lag := s.Last - min(pr.Match, s.Last)
				silent := time.Since(p.lastResponse)
				caughtUp := pr.State == tracker.StateReplicate && lag <= maxLag && silent < r.cfg.ElectionTimeout
				s.Progress[id] = Progress{Lag: lag, Silent: silent, CaughtUp: caughtUp}
			}
		})
	}
	r.status.Store(s)
	return s
}

func (r *Replica) lastIndex() uint64 {
	last, _ := r.storage.LastIndex() // never fails
	return last
}

// Reconfigure starts a change that was planned for the status s. It does nothing if the term or the
// configuration differs by then, or if another change is in progress.
func (r *Replica) Reconfigure(ctx context.Context, s *Status, change roster.Change) {
	cc := new(raftpb.ConfChangeV2) // Raft uses joint consensus if it has several parts
	add := func(kind raftpb.ConfChangeType, ids ...uint64) {
		for _, id := range ids {
			cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: &kind, NodeId: &id})
		}
	}
	add(raftpb.ConfChangeAddNode, change.Promote...)
	add(raftpb.ConfChangeRemoveNode, change.Remove...)
	if change.Add != nil {
		add(raftpb.ConfChangeAddLearnerNode, change.Add.ID)
		cc.Context = mustMarshal(change.Add)
	}

	// The caller plans again if nothing happens.
	_ = r.submit(ctx, func() error {
		unchanged := r.applied.Term == s.Term && r.applied.Config.Index == s.Config.Index
		switch {
		case !r.isLeading() || !unchanged:
			return nil // The plan is stale.
		case change.TransferTo != 0:
			r.node.TransferLeader(change.TransferTo)
		default:
			_ = r.node.ProposeConfChange(cc)
		}
		return nil
	})
}

func (r *Replica) applyConfChange(e *raftpb.Entry) error {
	cc := new(raftpb.ConfChangeV2)
	if err := proto.Unmarshal(e.Data, cc); err != nil {
		return err
	}
	members := slices.Clone(r.applied.Config.Members)
	if len(cc.Context) > 0 {
		var added roster.Member
		if err := json.Unmarshal(cc.Context, &added); err != nil {
			return err
		}
		members = append(members, added)
	}

	conf := r.node.ApplyConfChange(cc)
	config := roster.Config{Index: e.GetIndex()}
	var voters, learners []string
	for _, m := range members {
		m.Voter = slices.Contains(conf.Voters, m.ID)
		m.Outgoing = slices.Contains(conf.VotersOutgoing, m.ID)
		switch {
		case m.Voter:
			voters = append(voters, m.Node)
		case slices.Contains(conf.Learners, m.ID):
			learners = append(learners, m.Node)
		case !m.Outgoing:
			continue
		}
		config.Members = append(config.Members, m)
	}

	// Request the read indexes again: Raft completes one only on a response, and the new voters may
	// send none.
	r.calls.queued = append(r.calls.queued, r.calls.reads...)
	r.calls.reads = nil
	r.applied.Config = config
	if r.isLeading() && !config.Joint() {
		r.cfg.Log.Info().Strs("voters", voters).Strs("learners", learners).Msg("the store's replicas have changed")
	}
	return nil
}

// snapshotMetadata describes the applied state to Raft.
func (r *Replica) snapshotMetadata() *raftpb.Snapshot {
	conf := &raftpb.ConfState{AutoLeave: new(r.applied.Config.Joint())}
	for _, m := range r.applied.Config.Members {
		if m.Voter {
			conf.Voters = append(conf.Voters, m.ID)
		}
		if m.Outgoing {
			conf.VotersOutgoing = append(conf.VotersOutgoing, m.ID)
		}
		if !m.Votes() {
			conf.Learners = append(conf.Learners, m.ID)
		}
	}
	return &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index:     new(r.applied.Applied),
		Term:      new(r.applied.Term),
		ConfState: conf,
	}}
}
