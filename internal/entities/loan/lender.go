package loan

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// lease is how long a loan outlasts the last message from its borrower.
const lease = 2 * time.Second

var (
	lendMethod   = rpc.NewMethod[lendRequest, lendReply]("mesh.Lend", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
	settleMethod = rpc.NewMethod[settleRequest, struct{}]("mesh.Settle", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
)

type loanID struct {
	Borrower string `msgpack:"b"`
	Lender   string `msgpack:"l"`
	Number   uint64 `msgpack:"n"` // unique per borrower
}

type lendRequest struct {
	Loan     loanID           `msgpack:"l"`
	Entities []store.EntityID `msgpack:"e"`
	Wait     time.Duration    `msgpack:"w"` // until the batch's deadline
	Terms    terms            `msgpack:"t"`
}

// lendReply grants all entities or none.
type lendReply struct {
	Records []*store.Record `msgpack:"r"`           // nil for one that the borrower must load
	Busy    *store.EntityID `msgpack:"b,omitempty"` // at which the wait has ended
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
	mu     sync.Mutex
	grants map[loanID]*grant
}

type grant struct {
	entities map[store.EntityID]*durable.Lent
	expiry   *time.Timer
}

// lend does not ask who owns the entities: a loan from the wrong node only leads to a conflict.
func (l *lender) lend(ctx context.Context, req *lendRequest) *lendReply {
	waiting, cancel := context.WithCancel(context.Background()) // no deadline, or the mailbox could shed the request
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	var awaited atomic.Pointer[store.EntityID]
	defer time.AfterFunc(stallTick, func() {
		l.watch(waiting, req, &awaited)
		cancel()
	}).Stop()
	g, room := &grant{entities: make(map[store.EntityID]*durable.Lent)}, l.roomFor(req.Loan.Borrower)
	reply := &lendReply{Records: make([]*store.Record, len(req.Entities))}
	for i, id := range req.Entities {
		b := l.backendOf(id.Kind)
		if b == nil {
			continue
		}
		awaited.Store(&req.Entities[i])
		switch lent, err := b.Lend(waiting, id.Key, req.Terms.Slow); err {
		case nil:
			g.entities[id] = lent
			if size := (&durable.Settlement{Entity: id, Record: lent.Record}).Size(); size <= room {
				reply.Records[i], room = lent.Record, room-size
			}
		case backend.ErrTooManyEntities: // so no call can run on it here either
		default:
			g.end(false)
			return &lendReply{Busy: &req.Entities[i]}
		}
	}
	l.record(req.Loan, g)
	return reply
}

// watch returns when a request must stop waiting.
func (l *lender) watch(ctx context.Context, req *lendRequest, awaited *atomic.Pointer[store.EntityID]) {
	var s stall
	for end := time.Now().Add(req.Wait); time.Now().Before(end) && pause.For(ctx, stallTick); {
		if id := awaited.Load(); id != nil && !req.Terms.Unlimited && s.observe(*id, l.backendOf(id.Kind).LentBriefly(id.Key)) {
			return
		}
	}
}

func (l *lender) record(id loanID, g *grant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stats.lent.Add(uint64(len(g.entities)))
	l.grants[id] = g
	g.expiry = time.AfterFunc(lease, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.grants, id)
		if len(g.entities) > 0 {
			l.stats.expired.Add(uint64(len(g.entities)))
			l.log.Warn().Str("borrower", id.Borrower).Int("entities", len(g.entities)).Msg("a loan has expired; its entities are reloaded")
			g.end(true)
		}
	})
}

func (g *grant) end(stale bool) {
	for _, lent := range g.entities {
		lent.Settle(&durable.Settlement{Stale: stale})
	}
	clear(g.entities)
}

func (l *lender) settle(_ context.Context, req *settleRequest) *struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	id := req.Loan
	g := l.grants[id]
	if g == nil {
		return new(struct{})
	}
	for i := range req.Entities {
		if s := &req.Entities[i]; g.entities[s.Entity] != nil {
			g.entities[s.Entity].Settle(s)
			if !s.Keep {
				delete(g.entities, s.Entity)
			}
		}
	}
	if len(g.entities) > 0 {
		g.expiry.Reset(lease)
	} else {
		g.expiry.Stop()
		delete(l.grants, id)
	}
	return new(struct{})
}
