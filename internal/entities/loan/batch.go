package loan

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/mailbox"
	"github.com/meshnode/meshnode/store"
)

// runBudget is how long a batch starts handlers. It is also how long one may run before it gets the batch to itself.
const runBudget = 100 * time.Millisecond

// After a batch of minGather transactions, its successor gathers more for as long as it has waited for its loans, up
// to maxGather. Other nodes use the hot key meanwhile, and the successor is closed once it asks.
const minGather, maxGather = 8, 20 * time.Millisecond

// batch borrows the entities of its transactions, lets them run one after another, and commits them together.
//
// Invariant: once a commit has failed, no transaction that may have seen its effects is accepted.
type batch struct {
	*Service
	queued *queuedBatch // only the batch's goroutine changes its txns

	locked    chan struct{} // guards the fields below, and those of the running Txn; not a mutex, because commits hold it
	workspace *durable.Workspace
	loans     []*loan
	pending   *backend.Pending // of the accepted transactions; nil if there are none
	shared    bool             // several transactions await pending
	failed    bool
}

func (s *Service) newBatch(q *queuedBatch) *batch {
	return &batch{Service: s, queued: q, locked: make(chan struct{}, 1), workspace: durable.NewWorkspace(s.store)}
}

func (b *batch) lock()   { b.locked <- struct{}{} }
func (b *batch) unlock() { <-b.locked }

func (s *Service) start(batches []*queuedBatch) {
	for _, q := range batches {
		s.workers.Submit(s.newBatch(q).run)
	}
}

func (b *batch) run() {
	began := time.Now()
	err := b.borrow()
	waited := time.Since(began)
	if err == nil {
		_, err = b.workspace.Load(b.ctx)
	}
	var unrun []*Txn
	if err == nil {
		unrun = b.runAll()
	} else {
		failAll(b.queued.txns, err)
	}
	b.lock()
	b.flush(nil)
	b.unlock()
	if len(b.queued.txns) >= minGather && len(unrun) == 0 {
		pause.For(b.ctx, min(waited, maxGather))
	}

	b.mu.Lock()
	b.queued.waiting = slices.DeleteFunc(b.queued.waiting, (*Txn).abandoned)
	next, shed := b.queue.finish(b.queued, unrun, time.Since(began), time.Now())
	b.mu.Unlock()
	b.start(next)
	failAll(shed, mailbox.ErrShed)
}

func failAll(txns []*Txn, err error) {
	for _, t := range txns {
		t.begin(err)
	}
}

// borrow performs the machine's requests, until the batch has all entities or all its callers have given up.
func (b *batch) borrow() error {
	for m := new(machine); b.ctx.Err() == nil; {
		busy, err := b.try(m)
		if busy == nil && err == nil {
			return nil
		}
		b.settle(nil)
		b.workspace = durable.NewWorkspace(b.store)
		claimed := b.queued.claimed
		if busy != nil {
			m.refused(*busy)
			claimed = m.busy
		}
		var kept, evicted []*Txn
		for _, t := range b.queued.txns {
			switch {
			case t.abandoned():
			case busy == nil || slices.Contains(t.entities, *busy):
				kept = append(kept, t)
			default:
				evicted = append(evicted, t)
			}
		}
		b.narrow(kept, evicted, claimed)
	}
	return b.ctx.Err()
}

// try asks for all entities, until one is busy or a lender fails.
func (b *batch) try(m *machine) (busy *store.EntityID, _ error) {
	var wanted []place
	for _, id := range union(b.queued.txns) {
		wanted = append(wanted, place{b.lenderOf(id), id})
	}
	m.begin(wanted)
	for r, ok := m.next(); ok; r, ok = m.next() {
		last := slices.MaxFunc(b.queued.txns, func(x, y *Txn) int { return x.deadline.Compare(y.deadline) })
		l, busy, err := b.ask(r, last.deadline)
		if err != nil {
			b.avoid(r.lender, err)
		}
		if l == nil {
			return busy, err
		}
		m.granted()
		b.loans = append(b.loans, l)
		for i, id := range r.entities {
			b.workspace.Put(b.backendOf(id.Kind), id.Key, l.records[i])
		}
	}
	return nil, nil
}

func (b *batch) narrow(kept, evicted []*Txn, claimed []store.EntityID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.start(b.queue.narrow(b.queued, kept, evicted, claimed))
}

// runAll gives each transaction its turn, and returns those for which there is no time. Their handlers run on the
// goroutines of their calls.
func (b *batch) runAll() (rest []*Txn) {
	began, slow := time.Now(), time.NewTimer(runBudget)
	defer slow.Stop()
	for rest = b.queued.txns; len(rest) > 0 && time.Since(began) < runBudget; slow.Reset(runBudget) {
		t := rest[0]
		rest, t.batch = rest[1:], b
		for running := t.begin(nil); running; {
			select {
			case <-t.ended:
				running = false
			case <-t.call.Done():
				t.Close()
			case <-slow.C:
				b.lock()
				b.flush(t.entities)
				b.unlock()
				b.narrow([]*Txn{t}, rest, t.entities)
				rest = nil
			}
		}
	}
	return rest
}

// nextCommit makes the next flush commit, and returns its outcome. Hold the lock.
func (b *batch) nextCommit() *backend.Pending {
	b.shared = b.pending != nil
	if !b.shared {
		b.pending = &backend.Pending{Done: make(chan struct{})}
	}
	return b.pending
}

// flush commits the accepted transactions, releases all entities but those to keep, and then answers. Hold the lock.
func (b *batch) flush(keep []store.EntityID) {
	if p := b.pending; p != nil {
		defer close(p.Done)
		p.Err = b.workspace.Commit(b.ctx)
		b.pending, b.failed = nil, p.Err != nil
		switch {
		case p.Err == nil:
			b.stats.commits.Add(1)
		case p.Err == backend.ErrRolledBack:
			b.stats.conflicts.Add(1)
		case p.Err != backend.ErrUnknown && b.shared: // a full store may accept some of them alone
			p.Err = backend.ErrRolledBack
		}
	}
	if b.failed {
		keep = nil
	}
	b.settle(keep)
}

// flushEarly is a flush that keeps all entities. It fails with backend.ErrStale.
func (b *batch) flushEarly() error {
	if b.pending != nil {
		b.flush(b.borrowed())
	}
	if b.failed {
		return backend.ErrStale
	}
	return nil
}

func (b *batch) borrowed() (all []store.EntityID) {
	for _, l := range b.loans {
		all = append(all, l.entities...)
	}
	return all
}

// settle tells all lenders at once what was committed.
func (b *batch) settle(keep []store.EntityID) {
	var sent sync.WaitGroup
	for _, l := range b.loans {
		all, kept := make([]durable.Settlement, len(l.entities)), []store.EntityID(nil)
		for i, id := range l.entities {
			all[i] = b.workspace.TakeSettlement(id)
			all[i].Keep = slices.Contains(keep, id)
			if all[i].Keep {
				kept = append(kept, id)
			}
		}
		l.entities = kept
		if len(kept) == 0 {
			l.end()
		}
		if l.lender == b.node.Name() {
			b.sendSettlements(l, all)
			continue
		}
		sent.Add(1)
		b.workers.Submit(func() {
			defer sent.Done()
			b.sendSettlements(l, all)
		})
	}
	sent.Wait()
	b.loans = slices.DeleteFunc(b.loans, func(l *loan) bool { return len(l.entities) == 0 })
}
