package loan

import (
	"cmp"
	"errors"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

const (
	renewInterval = lease / 4
	// answerTimeout is how long a lender may be silent, beyond the wait that it was given.
	answerTimeout = time.Second
	// maxLenders is how many of a key's owners are tried, before the borrower lends it to itself.
	maxLenders = 3
)

// loan is a granted request. It renews itself until end.
type loan struct {
	request
	id      uint64
	renewal *time.Timer
	ended   atomic.Bool
}

func (l *loan) end() {
	l.ended.Store(true)
	l.renewal.Stop()
}

// lenderOf returns the node at which the entity's own calls run: its owner, or else a fallback owner.
func (s *Service) lenderOf(id store.EntityID) string {
	table := s.node.TableOf(id.Kind)
	var buffer [maxLenders]string
	for _, name := range table.Owners(table.Partition(id.Key), maxLenders, buffer[:0]) {
		if _, silent := s.silent.Load(name); !silent {
			return name
		}
	}
	return s.node.Name()
}

// ask sends a request. The loan is nil unless it is granted, and the reply is nil if the lender has failed.
func (s *Service) ask(r request, wait time.Duration) (*loan, *lendReply) {
	req := &lendRequest{Loan: s.lastLoan.Add(1), Entities: r.entities, Wait: wait}
	var reply *lendReply
	var err error
	if r.lender == s.node.Name() {
		reply = s.lender.lend(s.ctx, r.lender, req)
	} else {
		reply, err = lendMethod.Call(s.ctx, dispatch.IsolatedCaller{Caller: s.node}, req, rpc.Peer(r.lender), rpc.Timeout(wait+answerTimeout))
	}
	switch {
	case err == nil && reply.Busy != nil:
		s.stats.busy.Add(1)
		return nil, reply
	case err != nil || len(reply.Records) != len(r.entities):
		s.avoid(r.lender, cmp.Or(err, errors.New("its reply lacks entities")))
		return nil, nil
	}
	l := &loan{request: r, id: req.Loan}
	l.renewal = time.AfterFunc(renewInterval, func() {
		for ok := true; ok && !l.ended.Load(); ok = pause.For(s.ctx, renewInterval) {
			s.report(l, nil)
		}
	})
	return l, reply
}

// report sends the settlements in as many messages as they need. The lender reloads a record that fits into none, and
// its subscribers get a gap for such events.
func (s *Service) report(l *loan, all []durable.Settlement) {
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
		if used += next.Size(); used > room && err == nil {
			err = s.send(l.lender, &settleRequest{l.id, all[from:i]})
			from, used = i, next.Size()
		}
	}
	if err == nil {
		err = s.send(l.lender, &settleRequest{l.id, all[from:]})
	}
	if err != nil {
		s.avoid(l.lender, err)
	}
}

func (s *Service) send(lender string, req *settleRequest) (err error) {
	if lender == s.node.Name() {
		s.lender.settle(s.ctx, lender, req)
	} else {
		_, err = settleMethod.Call(s.ctx, dispatch.IsolatedCaller{Caller: s.node}, req, rpc.Peer(lender), rpc.Timeout(answerTimeout))
	}
	return err
}

// avoid skips a lender until it answers again, or has left the cluster.
func (s *Service) avoid(lender string, cause error) {
	s.stats.failed.Add(1)
	if _, known := s.silent.LoadOrStore(lender, true); known || s.ctx.Err() != nil {
		return
	}
	s.log.Warn().Err(cause).Str("member", lender).Msg("cannot borrow from a member; fallback owners lend its entities")
	go func() {
		defer s.silent.Delete(lender)
		for pause.For(s.ctx, shortWait) && s.node.TableOf(entityrpc.Service).Has(lender) && s.send(lender, &settleRequest{}) != nil {
		}
	}()
}
