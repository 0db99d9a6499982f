package loan

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

const (
	renewInterval = lease / 4
	pingInterval  = 250 * time.Millisecond
	// answerTimeout is how long a lender may be silent.
	answerTimeout = time.Second
)

// loan is a granted request. It renews itself until end.
type loan struct {
	request
	id      loanID
	records []*store.Record
	renewal *time.Timer
	ended   atomic.Bool
}

func (l *loan) end() {
	l.ended.Store(true)
	l.renewal.Stop()
}

// ask sends a request. It returns the loan, a busy entity, or the lender's failure.
func (s *Service) ask(r request, deadline time.Time) (_ *loan, busy *store.EntityID, _ error) {
	req := &lendRequest{Loan: loanID{s.node.Name(), r.lender, s.lastLoan.Add(1)}, Entities: r.entities, Wait: max(time.Until(deadline), 0), Terms: r.terms}
	reply, err := s.callLend(req)
	switch {
	case err != nil:
		return nil, nil, err
	case reply.Busy != nil:
		s.stats.busy.Add(1)
		return nil, reply.Busy, nil
	case len(reply.Records) != len(r.entities):
		return nil, nil, errors.New("its reply lacks entities")
	}
	l := &loan{request: r, id: req.Loan, records: reply.Records}
	l.renewal = time.AfterFunc(renewInterval, func() {
		for ok := true; ok && !l.ended.Load(); ok = pause.For(s.ctx, renewInterval) {
			s.sendSettlements(l, nil)
		}
	})
	return l, nil, nil
}

// callLend pings the lender while it waits, to tell a long queue from a silent node.
func (s *Service) callLend(req *lendRequest) (*lendReply, error) {
	lender := req.Loan.Lender
	if lender == s.node.Name() {
		return s.lender.lend(s.ctx, req), nil
	}
	ctx, cancel := context.WithCancelCause(context.Background()) // the node fails its calls when it closes
	defer cancel(nil)
	peer := s.nextHop(lender)
	defer time.AfterFunc(pingInterval, func() {
		for ok := true; ok; ok = pause.For(ctx, pingInterval) {
			if err := s.ping(lender, peer); err != nil {
				cancel(err)
			}
		}
	}).Stop()
	reply, err := lendMethod.Call(ctx, s.caller, req, rpc.Peer(peer), rpc.Timeout(req.Wait+answerTimeout))
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return reply, nil
}

// sendSettlements renews a loan, and sends the settlements in as many messages as they need. The lender reloads a record that fits into none, and
// its subscribers get a gap for such events.
func (s *Service) sendSettlements(l *loan, all []durable.Settlement) {
	room, from, used := s.roomFor(l.lender), 0, 0
	var err error
	for i := range all {
		next := &all[i]
		if next.Size() > room {
			next.Record, next.Stale = nil, true
		}
		if next.Size() > room {
			next.Events, next.Emitted = nil, nil
		}
		used += next.Size()
		if used > room && err == nil {
			err = s.send(s.nextHop(l.lender), &settleRequest{l.id, all[from:i]})
			from, used = i, next.Size()
		}
	}
	if err == nil {
		err = s.send(s.nextHop(l.lender), &settleRequest{l.id, all[from:]})
	}
	if err != nil {
		s.avoid(l.lender, err)
	}
}

func (s *Service) send(peer string, req *settleRequest) (err error) {
	if peer == s.node.Name() {
		s.lender.settle(s.ctx, req)
	} else {
		_, err = settleMethod.Call(s.ctx, s.caller, req, rpc.Peer(peer), rpc.Timeout(answerTimeout))
	}
	return err
}
