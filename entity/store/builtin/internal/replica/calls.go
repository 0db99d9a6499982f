package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
)

// A proposal's entry holds: u64 number of the call, u64 time, the request. A call is identified by
// its number and the entry's term, because only one process proposes in a term.
const (
	proposalTimeOffset = 8
	proposalHeader     = 16
)

type proposal struct {
	number  uint64
	time    int64 // in Unix microseconds
	request []byte
}

// parseProposal returns false for a change of the configuration, and for a new leader's empty entry. An
// entry of an unknown layout has no request, so applying it fails.
func parseProposal(e *raftpb.Entry) (p proposal, ok bool) {
	normal := e.GetType() == raftpb.EntryNormal
	switch {
	case e.GetType() == raftpb.EntryConfChangeV2:
		return proposal{}, false
	case normal && len(e.Data) == 0:
		return proposal{}, false
	case !normal || len(e.Data) < proposalHeader:
		return proposal{}, true
	}
	return proposal{
		number:  binary.LittleEndian.Uint64(e.Data),
		time:    int64(binary.LittleEndian.Uint64(e.Data[proposalTimeOffset:])),
		request: e.Data[proposalHeader:],
	}, true
}

// call is a request that waits for its reply.
type call struct {
	ctx  context.Context
	data []byte // proposalHeader reserved bytes, then the request
	// snapshot replaces data in a call of Snapshot. It runs on the replica's goroutine.
	snapshot  func() error
	termProof TermProof // of a read
	format    int       // the newest that its sender supports
	grows     bool      // see state.Grows
	bulk      int       // about the bytes that it writes, if it is part of a large write or of reclaiming; otherwise 0

	term   uint64 // in which it was proposed
	number uint64 // of the proposal, or of the read index request
	index  uint64 // the read index, which must be applied first; 0 until the quorum has answered

	reply []byte // reply and err are set before done is closed
	err   error
	done  chan struct{}
}

func (c *call) request() []byte { return c.data[min(proposalHeader, len(c.data)):] }

func (c *call) finish(reply []byte, err error) {
	c.reply = reply
	c.err = err
	close(c.done)
}

// calls holds the unanswered calls of a replica.
//
// Invariant: each is in one list. proposed and reads are ordered by number.
type calls struct {
	// queued are those that dispatch has not handled yet.
	queued []*call
	// proposed are the writes whose entries are not applied yet.
	proposed []*call
	// reads wait for their read index, and then until that is applied.
	reads []*call
	// upgrade is the format of the latest Upgrade that this replica has proposed as the current leader.
	upgrade int
	// number is the latest that was assigned.
	number uint64
}

func finishAll(list *[]*call, err error) {
	for _, c := range *list {
		c.finish(nil, err)
	}
	*list = nil
}

func (c *calls) abort() {
	finishAll(&c.queued, ErrNotLeader)
	finishAll(&c.proposed, errInterrupted)
	finishAll(&c.reads, ErrNotLeader)
}

func (c *calls) dropCanceled() {
	for _, list := range []*[]*call{&c.queued, &c.proposed, &c.reads} {
		*list = slices.DeleteFunc(*list, func(c *call) bool { return c.ctx.Err() != nil })
	}
}

// Execute executes an encoded state.Request linearizably, and returns the encoded reply. It does not
// retain request.
func (r *Replica) Execute(ctx context.Context, request []byte, from Sender) ([]byte, error) {
	c := &call{ctx: ctx, format: cmp.Or(from.Format, r.cfg.Format)}
	if state.UpgradeOf(request) > r.cfg.Format { // Applying it would stop this replica.
		return nil, state.ErrMalformed
	}
	op := state.OpOf(request)
	if op.IsRead() {
		c.termProof = from.TermProof
	}
	if !op.IsRead() || op == state.Check {
		var err error
		c.grows, err = state.Validate(request)
		if err != nil {
			return nil, err
		}
	}

	if len(request) > state.PieceBytes || op == state.Reclaim {
		c.bulk = len(request)
	}
	if op == state.Commit && len(request) > maxEntry {
		send := func(piece *state.Request) (state.Reply, error) { return r.call(ctx, piece) }
		blob, err := state.Upload(request, send)
		if err != nil {
			return nil, err
		}
		request = (&state.Request{Op: state.CommitUpload, Blob: blob}).Encode()
	}

	c.data = append(make([]byte, proposalHeader), request...)
	return r.await(c)
}

// maxEntry is the size in bytes above which a Commit enters the log in pieces, with other entries between them.
const maxEntry = 3 * state.PieceBytes

func (r *Replica) call(ctx context.Context, req *state.Request) (state.Reply, error) {
	reply, err := r.Execute(ctx, req.Encode(), Sender{})
	if err != nil {
		return state.Reply{}, err
	}
	return state.DecodeReply(reply)
}

// Snapshot returns the state as of an instant during the call. It is closed when ctx is done, which
// the caller must ensure.
func (r *Replica) Snapshot(ctx context.Context) (*kv.Snapshot, error) {
	var snapshot *kv.Snapshot
	_, err := r.await(&call{ctx: ctx, format: r.cfg.Format, snapshot: func() (err error) {
		snapshot, err = r.machine.DB.Snapshot(r.now())
		if err == nil {
			context.AfterFunc(ctx, snapshot.Close)
		}
		return err
	}})
	if err != nil {
		return nil, err
	}
	return snapshot, nil
}

func (r *Replica) await(c *call) ([]byte, error) {
	c.done = make(chan struct{})
	select {
	case r.requests <- c:
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	case <-r.ctx.Done():
		return nil, ErrNotLeader
	}
	select {
	case <-c.done:
		return c.reply, c.err
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	case <-r.ctx.Done():
		return nil, errInterrupted
	}
}

// dispatch proposes the queued writes as one batch, and requests one read index for the queued reads.
// They wait until the leader has applied an entry of its own term: before that, its state, its clock
// and its commit index may be behind. They also wait during a transfer of the leadership, and while
// the memtable is full.
func (r *Replica) dispatch() {
	if len(r.calls.queued) == 0 {
		return
	}
	status := r.node.BasicStatus()
	if status.RaftState != raft.StateLeader {
		finishAll(&r.calls.queued, ErrNotLeader)
		return
	}
	caughtUp := r.applied.Term == status.GetTerm()
	transferring := status.LeadTransferee != raft.None
	if !caughtUp || transferring || r.isMemtableFull() {
		return
	}

	now := r.now()
	full := r.isFull()
	allApplied := r.applied.Applied == status.GetCommit() // so the state and the configuration are current
	oldReads := len(r.calls.reads)
	var entries []*raftpb.Entry
	for range len(r.calls.queued) {
		c := r.calls.queued[0]
		writes, err := r.writes(c.request(), now)
		r.calls.queued = r.calls.queued[1:]
		switch {
		case c.ctx.Err() != nil: // the caller no longer waits
		case c.format < r.machine.Format:
			c.finish(nil, ErrTooOld)
		case c.format < r.calls.upgrade: // Its retry learns the outcome.
			c.finish(nil, ErrNotLeader)
		case err != nil:
			c.finish(nil, err)
		case !writes && allApplied && r.formsMajority(c.termProof, status.GetTerm()):
			r.read(c)
		case !writes:
			r.calls.reads = append(r.calls.reads, c)
		case !r.isWritable():
			c.finish(nil, ErrTooFewVoters)
		case full && c.grows:
			c.finish(nil, ErrFull)
		case full && state.CountTxns(c.request()) > max(r.limits.keys/keysPerTxn, 1):
			c.finish(nil, ErrSplit)
		case r.touchesDamage(c, now):
			c.finish(nil, ErrDamaged)
		case r.mustYield(c):
			r.calls.queued = append(r.calls.queued, c)
		default:
			entries = append(entries, r.calls.stamp(c, status.GetTerm(), now))
		}
	}

	r.propose(entries)
	r.requestReadIndex(r.calls.reads[oldReads:])
}

// stamp adds a write to proposed, gives it its number and its time, and returns its entry.
func (c *calls) stamp(write *call, term uint64, now int64) *raftpb.Entry {
	c.number++
	c.upgrade = max(c.upgrade, state.UpgradeOf(write.request()))
	write.term = term
	write.number = c.number
	binary.LittleEndian.PutUint64(write.data, write.number)
	binary.LittleEndian.PutUint64(write.data[proposalTimeOffset:], uint64(now))
	c.proposed = append(c.proposed, write)
	return &raftpb.Entry{Data: write.data}
}

// propose passes the entries of the last calls in proposed to Raft.
func (r *Replica) propose(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	earlier := len(r.calls.proposed) - len(entries)
	err := r.node.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: &r.id.ID, Entries: entries})
	if err != nil {
		// Raft has dropped the batch, because too much is uncommitted. The clients retry.
		dropped := r.calls.proposed[earlier:]
		finishAll(&dropped, ErrNotLeader)
		r.calls.proposed = r.calls.proposed[:earlier]
	}
}

func (r *Replica) now() int64 {
	t, _ := r.cfg.Clock.Now()
	return t
}

// isWritable reports whether the store has had all its voters at least once.
func (r *Replica) isWritable() bool {
	if r.applied.Writable {
		return true
	}
	return r.applied.Config.Voters() >= r.cfg.Replicas && !r.applied.Config.Joint()
}

func (r *Replica) requestReadIndex(reads []*call) {
	if len(reads) == 0 {
		return
	}
	r.calls.number++
	for _, c := range reads {
		c.number = r.calls.number
		c.index = 0
	}
	id := binary.LittleEndian.AppendUint64(nil, r.calls.number)
	r.node.ReadIndex(id)
}

// answerReads records new read indexes, and answers the reads whose index is applied.
func (r *Replica) answerReads(states []raft.ReadState) {
	for _, s := range states {
		for _, c := range r.calls.reads {
			if c.number == binary.LittleEndian.Uint64(s.RequestCtx) {
				c.index = s.Index
			}
		}
	}

	for len(r.calls.reads) > 0 {
		first := r.calls.reads[0]
		ready := first.index != 0 && first.index <= r.applied.Applied
		if !ready {
			break
		}
		r.read(first)
		r.calls.reads = r.calls.reads[1:]
	}
}

func (r *Replica) read(c *call) {
	r.served.Add(1)
	now, exact := r.cfg.Clock.Now()
	switch writes, err := r.writes(c.request(), now); {
	case c.snapshot != nil:
		c.finish(nil, c.snapshot())
	case state.OpOf(c.request()) == state.Info:
		c.finish((&state.Reply{Now: time.UnixMicro(now), Resumed: !exact, Format: max(r.machine.Format, state.BaseFormat)}).Encode(), nil)
	case err != nil:
		c.finish(nil, err)
	case writes: // A message has become deliverable meanwhile, so the call must be proposed after all.
		r.calls.queued = append(r.calls.queued, c)
	default:
		c.finish(r.query(c.request(), now))
	}
}

// apply applies a committed entry, and answers its call if this replica has proposed it.
func (r *Replica) apply(e *raftpb.Entry) error {
	// Terms never decrease in the log, so a proposal of an earlier term cannot commit any more.
	for len(r.calls.proposed) > 0 && r.calls.proposed[0].term < e.GetTerm() {
		r.calls.proposed[0].finish(nil, ErrNotLeader)
		r.calls.proposed = r.calls.proposed[1:]
	}

	r.applied.Applied = e.GetIndex()
	r.applied.Term = e.GetTerm()
	if e.GetType() == raftpb.EntryConfChangeV2 {
		return r.applyConfChange(e)
	}
	p, ok := parseProposal(e)
	if !ok {
		return nil
	}
	r.cfg.Clock.Observe(p.time, false)
	r.applied.Writable = true
	r.served.Add(1)
	reply, err := r.machine.Apply(p.request, p.time, r.cfg.Format)
	if err != nil {
		return fmt.Errorf("log entry %d: %w", e.GetIndex(), err)
	}

	if state.OpOf(p.request) == state.Compare {
		reply = r.compare(p)
	}
	list := r.calls.proposed
	proposedHere := len(list) > 0 && list[0].term == e.GetTerm() && list[0].number == p.number
	if proposedHere {
		list[0].finish(reply, nil)
		r.calls.proposed = list[1:]
	}
	return nil
}
