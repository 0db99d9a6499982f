package loan

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/durable"
	"github.com/meshnode/meshnode/entity/internal/kernel/mailbox"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// runBudget is how long a batch keeps starting handlers. It is also how long one handler may run before the batch
// releases everything that this handler does not need.
const runBudget = 100 * time.Millisecond

// After a batch of at least minGather transactions, its successor gathers more for as long as the batch has waited for
// its loans, up to maxGather. Other nodes use the hot key meanwhile, and once the successor has asked for its loans,
// no transaction can join it.
const (
	minGather = 8
	maxGather = 20 * time.Millisecond
)

// batch borrows the entities of its transactions, lets them run one after another, and commits them together.
//
// Invariant: once a commit has failed, no transaction that may have seen its effects is accepted.
type batch struct {
	*Service
	// queued is nil in the batch of a Read. Only the batch's goroutine changes its txns.
	queued *queuedBatch

	// semaphore guards the fields below, and those of the running Txn. It is not a mutex, because it is held during
	// commits, and virtual time cannot advance while a goroutine waits for a mutex.
	semaphore chan struct{}
	workspace *durable.Workspace
	// loans are those that still have entities.
	loans []*loan
	// pending is the outcome that the accepted transactions await. It is nil if there are none.
	pending *backend.Pending
	// shared means that several transactions await pending.
	shared bool
	// failed means that a commit has failed, so the workspace must not be used any more.
	failed bool
}

func (s *Service) newBatch(queued *queuedBatch) *batch {
	return &batch{
		Service:   s,
		queued:    queued,
		semaphore: make(chan struct{}, 1),
		workspace: durable.NewWorkspace(s.store),
	}
}

func (b *batch) lock()   { b.semaphore <- struct{}{} }
func (b *batch) unlock() { <-b.semaphore }

// start runs each batch on a goroutine of its own.
func (s *Service) start(batches []*queuedBatch) {
	for _, queued := range batches {
		s.workers.Go(s.newBatch(queued).run)
	}
}

// run is the life of a batch: it borrows, runs the transactions, commits, and starts its successors.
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

	worthGathering := len(b.queued.txns) >= minGather && len(unrun) == 0
	if worthGathering {
		pause.Sleep(b.ctx, min(waited, maxGather))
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
		t.wake(err)
	}
}

// borrow performs the machine's requests, until the batch has all entities or all its callers have given up.
func (b *batch) borrow() error {
	var m machine
	for b.ctx.Err() == nil {
		err := b.try(&m)
		if err == nil {
			return nil
		}

		// The next try must begin without loans.
		b.settle(nil)
		b.workspace = durable.NewWorkspace(b.store)

		claimed := b.queued.claimed
		busy, isBusy := errors.AsType[*busyError](err)
		if isBusy {
			m.refused(busy.entity)
			claimed = m.busy
		}

		var kept, evicted []*Txn
		for _, t := range b.queued.txns {
			if t.abandoned() {
				continue
			}
			if isBusy && !slices.Contains(t.entities, busy.entity) {
				evicted = append(evicted, t) // It need not wait for the busy entity.
			} else {
				kept = append(kept, t)
			}
		}
		b.narrow(kept, evicted, claimed)
	}
	return b.ctx.Err()
}

// try asks for all entities, and adds them to the workspace. It stops at the first error of ask.
func (b *batch) try(m *machine) error {
	var wanted []place
	for _, id := range union(b.queued.txns) {
		wanted = append(wanted, place{lender: b.lenderOf(id), entity: id})
	}
	m.begin(wanted)

	for {
		req, ok := m.next()
		if !ok {
			return nil
		}
		granted, err := b.ask(req, b.latestDeadline())
		if err != nil {
			return err
		}

		m.granted()
		b.loans = append(b.loans, granted)
		for i, id := range req.entities {
			b.workspace.Put(b.backendOf(id.Kind), id.Key, granted.records[i])
		}
	}
}

// latestDeadline returns the time at which the last caller gives up. The batch must have a transaction.
func (b *batch) latestDeadline() time.Time {
	byDeadline := func(x, y *Txn) int { return x.deadline.Compare(y.deadline) }
	return slices.MaxFunc(b.queued.txns, byDeadline).deadline
}

// narrow performs queue.narrow, and starts the batches that result.
func (b *batch) narrow(kept, evicted []*Txn, claimed []store.EntityID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.start(b.queue.narrow(b.queued, kept, evicted, claimed))
}

// runAll gives each transaction its turn, and returns those for which there is no time. Their handlers run on the
// goroutines of their calls.
func (b *batch) runAll() (rest []*Txn) {
	began := time.Now()
	slow := time.NewTimer(runBudget)
	defer slow.Stop()

	rest = b.queued.txns
	for len(rest) > 0 && time.Since(began) < runBudget {
		t := rest[0]
		rest = rest[1:]

		t.batch = b
		running := t.wake(nil)
		for running {
			select {
			case <-t.ended:
				running = false
			case <-t.call.Done():
				t.Close()
			case <-slow.C:
				b.isolate(t, rest)
				rest = nil
			}
		}
		slow.Reset(runBudget)
	}
	return rest
}

// isolate leaves the batch to a transaction whose handler is slow. It commits the earlier transactions, releases the
// entities that the slow one does not need, and returns the later transactions to the queue.
func (b *batch) isolate(slow *Txn, later []*Txn) {
	b.lock()
	b.flush(slow.entities)
	b.unlock()
	b.narrow([]*Txn{slow}, later, slow.entities)
}

// nextCommit makes the next flush commit, and returns the outcome of that commit. Hold the lock.
func (b *batch) nextCommit() *backend.Pending {
	b.shared = b.pending != nil
	if b.pending == nil {
		b.pending = &backend.Pending{Done: make(chan struct{})}
	}
	return b.pending
}

// flush commits the accepted transactions, releases all entities but those to keep, and then lets the transactions
// reply. After a failed commit it keeps no entity. Hold the lock.
func (b *batch) flush(keep []store.EntityID) {
	if pending := b.pending; pending != nil {
		defer close(pending.Done) // The lenders must have the new states before a caller can ask for them.
		pending.Err = b.commit()
		b.pending = nil
		b.failed = pending.Err != nil
	}
	if b.failed {
		keep = nil
	}
	b.settle(keep)
}

// commit commits the accepted transactions, and returns the error that each of them gets.
func (b *batch) commit() error {
	err := b.workspace.Commit(b.ctx)
	switch {
	case err == nil:
		b.stats.commits.Add(1)
	case err == backend.ErrRolledBack:
		b.stats.conflicts.Add(1)
	case err != backend.ErrUnknown && b.shared:
		// The store has rejected the batch, for example because it is full. It may accept some of the transactions
		// alone, so they run again.
		return backend.ErrRolledBack
	}
	return err
}

// flushEarly is a flush that keeps all entities. It fails with backend.ErrStale if this commit or an earlier one has
// failed. Hold the lock.
func (b *batch) flushEarly() error {
	if b.pending != nil {
		b.flush(b.borrowed())
	}
	if b.failed {
		return backend.ErrStale
	}
	return nil
}

// borrowed returns the entities of all loans.
func (b *batch) borrowed() (all []store.EntityID) {
	for _, l := range b.loans {
		all = append(all, l.entities...)
	}
	return all
}

// settle tells all lenders, concurrently, what was committed, and releases all entities but those to keep.
func (b *batch) settle(keep []store.EntityID) {
	var sent sync.WaitGroup
	for _, l := range b.loans {
		settlements := b.takeSettlements(l, keep)
		if l.lender == b.node.Name() {
			b.sendSettlements(l, settlements)
			continue
		}
		sent.Add(1)
		b.workers.Go(func() {
			defer sent.Done()
			b.sendSettlements(l, settlements)
		})
	}
	sent.Wait()

	b.loans = slices.DeleteFunc(b.loans, func(l *loan) bool { return len(l.entities) == 0 })
}

// takeSettlements returns a settlement for each entity of a loan. It reduces the loan to the entities to keep, and
// ends it if there are none.
func (b *batch) takeSettlements(l *loan, keep []store.EntityID) []durable.Settlement {
	settlements := make([]durable.Settlement, len(l.entities))
	var kept []store.EntityID
	for i, id := range l.entities {
		settlements[i] = b.workspace.TakeSettlement(id)
		if slices.Contains(keep, id) {
			settlements[i].Keep = true
			kept = append(kept, id)
		}
	}

	l.entities = kept
	if len(kept) == 0 {
		l.end()
	}
	return settlements
}
