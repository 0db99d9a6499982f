package loan

import (
	"context"
	"sync"
	"time"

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

type lendRequest struct {
	Loan     uint64           `msgpack:"l"` // unique per borrower
	Entities []store.EntityID `msgpack:"e"`
	Wait     time.Duration    `msgpack:"w"`
}

// lendReply grants all entities or none.
type lendReply struct {
	Records []*store.Record `msgpack:"r"`           // nil for one that the borrower must load
	Busy    *store.EntityID `msgpack:"b,omitempty"` // at which the wait has ended
}

// settleRequest renews a loan, and returns some of its entities, or none. An unknown loan is no error.
type settleRequest struct {
	Loan     uint64               `msgpack:"l"`
	Entities []durable.Settlement `msgpack:"e"`
}

// lender holds the loans that a node has granted.
//
// Invariant: each lent entity is in one grant, whose expiry is pending.
type lender struct {
	*Service
	mu     sync.Mutex
	grants map[grantID]*grant
}

type grantID struct {
	borrower string
	loan     uint64
}

type grant struct {
	entities map[store.EntityID]*durable.Lent
	expiry   *time.Timer
}

// fromNodes adapts a method of the lender. Only nodes may call it, because they tell it what was committed.
func fromNodes[Req, Reply any](serve func(context.Context, string, *Req) *Reply) func(context.Context, *Req) (*Reply, error) {
	return func(ctx context.Context, req *Req) (*Reply, error) {
		info, _ := rpc.InfoFrom(ctx)
		if !info.Caller.Member || info.Caller.Name != info.Peer {
			return nil, rpc.Errorf(rpc.PermissionDenied, "%s is for nodes", info.Method)
		}
		return serve(ctx, info.Peer, req), nil
	}
}

// lend does not ask who owns the entities: a loan from the wrong node only leads to a conflict.
func (l *lender) lend(ctx context.Context, borrower string, req *lendRequest) *lendReply {
	waiting, cancel := context.WithCancel(context.Background()) // a mailbox would shed it for a deadline
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	defer time.AfterFunc(req.Wait, cancel).Stop()
	g, room := &grant{entities: make(map[store.EntityID]*durable.Lent)}, l.roomFor(borrower)
	reply := &lendReply{Records: make([]*store.Record, len(req.Entities))}
	for i, id := range req.Entities {
		b := l.backendOf(id.Kind)
		if b == nil {
			continue
		}
		switch lent, err := b.Lend(waiting, id.Key); err {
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
	l.record(grantID{borrower, req.Loan}, g)
	return reply
}

func (l *lender) record(id grantID, g *grant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stats.lent.Add(uint64(len(g.entities)))
	l.grants[id] = g
	g.expiry = time.AfterFunc(lease, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if delete(l.grants, id); len(g.entities) > 0 {
			l.stats.expired.Add(uint64(len(g.entities)))
			l.log.Warn().Str("borrower", id.borrower).Int("entities", len(g.entities)).Msg("a loan has expired; its entities are reloaded")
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

func (l *lender) settle(_ context.Context, borrower string, req *settleRequest) *struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	id := grantID{borrower, req.Loan}
	g := l.grants[id]
	if g == nil {
		return new(struct{})
	}
	for i := range req.Entities {
		if s := &req.Entities[i]; g.entities[s.Entity] != nil {
			if g.entities[s.Entity].Settle(s); !s.Keep {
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
