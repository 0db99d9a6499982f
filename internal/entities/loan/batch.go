package loan

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/mailbox"
	"github.com/meshnode/meshnode/store"
)

// runBudget is how long the handlers of a batch may take together. Then only the running one keeps its entities.
const runBudget = 100 * time.Millisecond

// batch borrows the entities of its transactions, lets them run one after another, and commits them together.
//
// Invariant: once a commit has failed, no transaction that may have seen its effects is accepted.
type batch struct {
	*Service
	group *group // only the batch's goroutine changes its txns

	lock      chan struct{} // guards the fields below, and those of the running Txn; not a mutex, because commits hold it
	workspace *durable.Workspace
	loans     []*loan
	pending   *backend.Pending // of the accepted transactions; nil if there are none
	failed    bool
}

func (s *Service) newBatch(g *group) *batch {
	return &batch{Service: s, group: g, lock: make(chan struct{}, 1), workspace: durable.NewWorkspace(s.store)}
}

func (b *batch) acquire() { b.lock <- struct{}{} }
func (b *batch) release() { <-b.lock }

// start runs a batch and its successors. g may be nil.
func (s *Service) start(g *group) {
	if g == nil {
		return
	}
	s.workers.Submit(func() {
		for g != nil {
			s.newBatch(g).run()
			s.mu.Lock()
			g.waiting = slices.DeleteFunc(g.waiting, (*Txn).abandoned)
			g = s.queue.finish(g)
			s.mu.Unlock()
		}
	})
}

func (b *batch) run() {
	err := b.borrow()
	if err == nil {
		err = b.workspace.Load(b.ctx)
	}
	if err == nil {
		b.runAll()
	} else {
		for _, t := range b.group.txns {
			t.begin(err)
		}
	}
	b.acquire()
	defer b.release()
	b.flush(nil)
}

// borrow performs the machine's requests, until the batch has all entities or all its callers have given up.
func (b *batch) borrow() error {
	for m := new(machine); b.ctx.Err() == nil; {
		var wanted []place
		for _, id := range union(b.group.txns) {
			wanted = append(wanted, place{b.lenderOf(id), id})
		}
		m.begin(wanted, time.Now())
		done, busy := b.try(m)
		if done {
			return nil
		}
		b.settle(nil)
		b.workspace = durable.NewWorkspace(b.store)
		claimed := b.group.claimed
		if busy != nil {
			m.busy(*busy)
			claimed = []store.EntityID{*busy}
		}
		var kept, evicted []*Txn
		for _, t := range b.group.txns {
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

// try asks until a request is not granted. busy is nil if its lender has failed.
func (b *batch) try(m *machine) (done bool, busy *store.EntityID) {
	for {
		r, wait, ok := m.next(time.Now())
		if !ok {
			return true, nil
		} else if wait == untilDeadline {
			for _, t := range b.group.txns {
				wait = max(wait, time.Until(mailbox.Deadline(t.call)))
			}
		}
		l, reply := b.ask(r, wait)
		if reply == nil {
			return false, nil
		} else if l == nil {
			return false, reply.Busy
		}
		m.granted()
		b.loans = append(b.loans, l)
		for i, id := range r.entities {
			b.workspace.Put(b.backendOf(id.Kind), id.Key, reply.Records[i])
		}
	}
}

func (b *batch) narrow(kept, evicted []*Txn, claimed []store.EntityID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, g := range b.queue.narrow(b.group, kept, evicted, claimed) {
		b.start(g)
	}
}

// runAll gives each transaction its turn. Their handlers run on the goroutines of their calls.
func (b *batch) runAll() {
	overdue := time.NewTimer(runBudget)
	defer overdue.Stop()
	for rest := b.group.txns; len(rest) > 0; {
		t := rest[0]
		rest, t.batch = rest[1:], b
		for running := t.begin(nil); running; {
			select {
			case <-t.ended:
				running = false
			case <-t.call.Done():
				t.Close()
			case <-overdue.C:
				b.acquire()
				b.flush(t.entities)
				b.release()
				b.narrow([]*Txn{t}, rest, t.entities)
				rest = nil
			}
		}
	}
}

// flush commits the accepted transactions, returns all entities but those to keep, and then answers. Hold the lock.
func (b *batch) flush(keep []store.EntityID) {
	if p := b.pending; p != nil {
		defer close(p.Done)
		p.Err = b.workspace.Commit(b.ctx)
		if b.pending, b.failed = nil, p.Err != nil; p.Err == nil {
			b.stats.commits.Add(1)
		} else if p.Err == backend.ErrRolledBack {
			b.stats.conflicts.Add(1)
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
		var all []store.EntityID
		for _, l := range b.loans {
			all = append(all, l.entities...)
		}
		b.flush(all)
	}
	if b.failed {
		return backend.ErrStale
	}
	return nil
}

// settle tells all lenders at once what was committed.
func (b *batch) settle(keep []store.EntityID) {
	var sent sync.WaitGroup
	for _, l := range b.loans {
		all, kept := make([]durable.Settlement, len(l.entities)), []store.EntityID(nil)
		for i, id := range l.entities {
			all[i] = b.workspace.TakeSettlement(id)
			if all[i].Keep = slices.Contains(keep, id); all[i].Keep {
				kept = append(kept, id)
			}
		}
		if l.entities = kept; len(kept) == 0 {
			l.end()
		}
		if l.lender == b.node.Name() {
			b.report(l, all)
			continue
		}
		sent.Add(1)
		b.workers.Submit(func() {
			defer sent.Done()
			b.report(l, all)
		})
	}
	sent.Wait()
	b.loans = slices.DeleteFunc(b.loans, func(l *loan) bool { return len(l.entities) == 0 })
}
