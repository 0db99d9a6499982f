package loan

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/durable"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

// lease is how long a loan outlasts the last message from its borrower.
const lease = 2 * time.Second

var (
	lendMethod   = rpc.NewMethod[lendRequest, lendReply]("mesh.Lend", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
	settleMethod = rpc.NewMethod[settleRequest, struct{}]("mesh.Settle", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
)

// loanID identifies a loan in the cluster.
type loanID struct {
	Borrower string `msgpack:"b"`
	Lender   string `msgpack:"l"`
	// Number is unique among the loans of the borrower.
	Number uint64 `msgpack:"n"`
}

// lendRequest asks for entities, which the lender acquires in this order.
type lendRequest struct {
	Loan     loanID           `msgpack:"l"`
	Entities []store.EntityID `msgpack:"e"`
	// Wait is the time until the batch's deadline.
	Wait  time.Duration `msgpack:"w"`
	Terms terms         `msgpack:"t"`
}

// lendReply grants all entities or none.
type lendReply struct {
	// Records has an element for each entity of a granted request. It is nil for one that the borrower must load.
	Records []*store.Record `msgpack:"r"`
	// Busy is the entity at which the lender has stopped waiting. It is nil if the request is granted.
	Busy *store.EntityID `msgpack:"b,omitempty"`
}

// settleRequest renews a loan, and releases some of its entities, or none. An unknown loan is no error.
type settleRequest struct {
	Loan     loanID               `msgpack:"l"`
	Entities []durable.Settlement `msgpack:"e"`
}

// lender holds the loans that a node has granted.
//
// Invariant: each lent entity is in one grant, whose expiry is pending.
type lender struct {
	*Service

	// mu guards grants, and the grants in it.
	mu     sync.Mutex
	grants map[loanID]*grant
}

// grant is a loan, as its lender sees it.
type grant struct {
	// entities are those that the borrower has not released yet.
	entities map[store.EntityID]*durable.Lent
	// expiry fires when the borrower has been silent for a lease.
	expiry *time.Timer
}

// lend waits for the turn of each entity, and grants the loan. It does not ask who owns the entities, because a loan
// from the wrong node only leads to a conflict.
func (l *lender) lend(ctx context.Context, req *lendRequest) *lendReply {
	// This context ends with ctx, but has no deadline, because the mailbox could then shed the request.
	waiting, cancel := context.WithCancel(context.Background())
	defer cancel()
	detach := context.AfterFunc(ctx, cancel)
	defer detach()

	// Most requests are granted before the first tick, and never start the watchdog's goroutine.
	var awaited atomic.Pointer[store.EntityID]
	watchdog := time.AfterFunc(stallTick, func() {
		l.watch(waiting, req, &awaited)
		cancel()
	})
	defer watchdog.Stop()

	g := &grant{entities: make(map[store.EntityID]*durable.Lent)}
	reply := &lendReply{Records: make([]*store.Record, len(req.Entities))}
	room := l.roomFor(req.Loan.Borrower)
	for i, id := range req.Entities {
		kind := l.backendOf(id.Kind)
		if kind == nil {
			continue
		}

		awaited.Store(&req.Entities[i])
		lent, err := kind.Lend(waiting, id.Key, req.Terms.Slow)
		if err == backend.ErrTooManyEntities {
			continue // No call can run on the entity here either, so there is no turn to take.
		}
		if err != nil {
			g.release(durable.Settlement{})
			return &lendReply{Busy: &req.Entities[i]}
		}
		g.entities[id] = lent

		// The borrower loads a record that does not fit into the reply.
		encoded := durable.Settlement{Entity: id, Record: lent.Record}
		if size := encoded.Size(); size <= room {
			reply.Records[i] = lent.Record
			room -= size
		}
	}

	l.record(req.Loan, g)
	return reply
}

// watch returns when a request must stop waiting: at its deadline, or when the awaited entity has stalled.
func (l *lender) watch(ctx context.Context, req *lendRequest, awaited *atomic.Pointer[store.EntityID]) {
	var detector stall
	deadline := time.Now().Add(req.Wait)
	for time.Now().Before(deadline) && pause.Sleep(ctx, stallTick) {
		id := awaited.Load()
		if id == nil || req.Terms.Unlimited {
			continue
		}
		briefLoan := l.backendOf(id.Kind).LentBriefly(id.Key)
		if detector.observe(*id, briefLoan) {
			return
		}
	}
}

// record adds a grant, and starts its lease.
func (l *lender) record(id loanID, g *grant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stats.lent.Add(uint64(len(g.entities)))
	l.grants[id] = g
	g.expiry = time.AfterFunc(lease, func() { l.expire(id, g) })
}

// expire ends a loan whose borrower is silent. The borrower may have committed, so the cached records are stale.
func (l *lender) expire(id loanID, g *grant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.grants, id)
	if len(g.entities) == 0 {
		return
	}

	l.stats.expired.Add(uint64(len(g.entities)))
	l.log.Warn().Str("borrower", id.Borrower).Int("entities", len(g.entities)).
		Msg("a loan has expired; its entities are reloaded")
	g.release(durable.Settlement{Stale: true})
}

// release gives all entities the same final settlement.
func (g *grant) release(settlement durable.Settlement) {
	for _, lent := range g.entities {
		lent.Settle(&settlement)
	}
	clear(g.entities)
}

// settle applies the borrower's settlements, and renews the lease if the loan still has entities.
func (l *lender) settle(_ context.Context, req *settleRequest) *struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.grants[req.Loan]
	if g == nil {
		return new(struct{})
	}

	for i := range req.Entities {
		settlement := &req.Entities[i]
		lent := g.entities[settlement.Entity]
		if lent == nil {
			continue
		}
		lent.Settle(settlement)
		if !settlement.Keep {
			delete(g.entities, settlement.Entity)
		}
	}

	if len(g.entities) > 0 {
		g.expiry.Reset(lease)
	} else {
		g.expiry.Stop()
		delete(l.grants, req.Loan)
	}
	return new(struct{})
}
