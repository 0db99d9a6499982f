package loan

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend/durable"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// renewInterval is how often a borrower renews a loan.
	renewInterval = lease / 4
	// pingInterval is how often a borrower checks a lender that it waits for, or that has failed.
	pingInterval = 250 * time.Millisecond
	// answerTimeout is how long a lender may be silent.
	answerTimeout = time.Second
)

// loan is a granted request. It renews itself until end.
type loan struct {
	// The entities of request are those that the batch has not released yet.
	request
	id loanID
	// records has the lender's copy of each entity that was requested, or nil for one that must be loaded.
	records []*store.Record
	// renewal starts the goroutine that renews the loan. Most loans end before it fires.
	renewal *time.Timer
	ended   atomic.Bool
}

func (l *loan) end() {
	l.ended.Store(true)
	l.renewal.Stop()
}

// busyError means that a lender has stopped waiting for an entity, and has granted nothing.
type busyError struct {
	entity store.EntityID
}

func (*busyError) Error() string { return "the entity is busy" }

// ask sends a request, and returns the loan. It fails with a *busyError, or with the failure of the lender, which
// later requests then avoid.
func (s *Service) ask(r request, deadline time.Time) (*loan, error) {
	req := &lendRequest{
		Loan:     loanID{Borrower: s.node.Name(), Lender: r.lender, Number: s.lastLoan.Add(1)},
		Entities: r.entities,
		Wait:     max(time.Until(deadline), 0),
		Terms:    r.terms,
	}
	reply, err := s.callLend(req)
	if err != nil {
		s.avoid(r.lender, err)
		return nil, err
	}
	if reply.Busy != nil {
		s.stats.busy.Add(1)
		return nil, &busyError{entity: *reply.Busy}
	}
	if len(reply.Records) != len(r.entities) {
		err := errors.New("its reply lacks entities")
		s.avoid(r.lender, err)
		return nil, err
	}

	l := &loan{request: r, id: req.Loan, records: reply.Records}
	l.renewal = time.AfterFunc(renewInterval, func() { s.renew(l) })
	return l, nil
}

// renew renews a loan until it has ended.
func (s *Service) renew(l *loan) {
	for !l.ended.Load() {
		s.sendSettlements(l, nil)
		if !pause.Sleep(s.ctx, renewInterval) {
			return
		}
	}
}

// callLend calls the lender, and pings it while it waits, to tell a long queue from a silent node.
func (s *Service) callLend(req *lendRequest) (*lendReply, error) {
	lender := req.Loan.Lender
	if lender == s.node.Name() {
		return s.lender.lend(s.ctx, req), nil
	}

	// The context need not end with the node, which fails its calls when it closes.
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)

	peer := s.nextHop(lender)
	pinger := time.AfterFunc(pingInterval, func() {
		for {
			if err := s.ping(lender, peer); err != nil {
				cancel(err)
			}
			if !pause.Sleep(ctx, pingInterval) {
				return
			}
		}
	})
	defer pinger.Stop()

	reply, err := lendMethod.Call(ctx, outbound.PlusLatency(s.caller), req, rpc.Peer(peer), rpc.Timeout(req.Wait+answerTimeout))
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return reply, nil
}

// sendSettlements renews a loan, and sends the settlements, which may be none. If the lender fails, its lease ends
// the loan.
func (s *Service) sendSettlements(l *loan, settlements []durable.Settlement) {
	room := s.roomFor(l.lender)
	for {
		n := fillMessage(settlements, room)
		req := &settleRequest{Loan: l.id, Entities: settlements[:n]}
		if err := s.send(s.nextHop(l.lender), req); err != nil {
			s.avoid(l.lender, err)
			return
		}

		settlements = settlements[n:]
		if len(settlements) == 0 {
			return
		}
	}
}

// fillMessage returns how many of the first settlements make a message of room bytes. The first one always counts.
//
// It shrinks a settlement that is too large for any message. The lender then reloads the record, and if that is not
// enough, its subscribers get a gap instead of the events.
func fillMessage(settlements []durable.Settlement, room int) int {
	used := 0
	for i := range settlements {
		next := &settlements[i]
		if next.Size() > room {
			next.Record = nil
			next.Stale = true
		}
		if next.Size() > room {
			next.Events = nil
			next.Emitted = nil
		}

		used += next.Size()
		if used > room && i > 0 {
			return i
		}
	}
	return len(settlements)
}

// send delivers a request to peer, which is the lender or its relay.
func (s *Service) send(peer string, req *settleRequest) error {
	if peer == s.node.Name() {
		s.lender.settle(s.ctx, req)
		return nil
	}
	_, err := settleMethod.Call(s.ctx, outbound.PlusLatency(s.caller), req, rpc.Peer(peer), rpc.Timeout(answerTimeout))
	return err
}
