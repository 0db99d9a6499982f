package shop

import (
	"time"

	"github.com/meshnode/meshnode/entity/internal/linearize"
)

// checkLedgers compares the final ledgers with the history, and returns their entries by id. All events have
// ended, so it reads their periods without a lock.
func (s *Shop) checkLedgers(ledgers map[string][]entry) (booked map[uint64]*entry) {
	booked = map[uint64]*entry{}
	logs := map[string][]uint64{}
	for key, ledger := range ledgers {
		for i, e := range ledger {
			booked[e.ID] = &e
			logs[key] = append(logs[key], e.ID)
			for _, p := range s.history.held {
				migrates := e.Schema >= p.schema && (i == 0 || ledger[i-1].Schema < p.schema)
				isHeld := e.At > p.from.UnixMilli() && e.At < p.to.UnixMilli()
				s.cfg.Check(invHeld, !migrates || !isHeld, "%s got schema %d while its rollout was at 0 %%: %+v", key, p.schema, e)
			}
		}
	}

	var ops []linearize.Op
	for _, c := range s.history.completedCalls() {
		op := linearize.Op{Key: c.wallet, ID: c.ID, Call: c.began.UnixNano(), Return: c.end.UnixNano(), Outcome: c.outcome, Length: c.length}
		if op.Outcome == linearize.Acked && s.history.mayBeDiscarded(c.began, c.end) {
			op.Outcome = linearize.Unknown
		}
		ops = append(ops, op)
		if booked[c.ID] != nil {
			ops = append(ops, s.consequences(c, booked)...)
		}
	}
	err := linearize.Check(ops, logs, 0).Err()
	s.cfg.Check(invHistory, err == nil, "%v", err)
	return booked
}

// consequences returns the entries that follow from a call that has taken effect, and checks when they were made.
func (s *Shop) consequences(c *call, booked map[uint64]*entry) (ops []linearize.Op) {
	expect := func(wallet string, outcome linearize.Outcome) {
		ops = append(ops, linearize.Op{Key: wallet, ID: c.ID + 1 + uint64(len(ops)), Call: c.began.UnixNano(), Outcome: outcome})
	}
	switch c.method {
	case s.api.pay.Name():
		expect(c.To, linearize.Accepted)
		return ops
	case s.api.order.Name():
		expect(c.wallet, linearize.Unknown) // the purchase
		expect(c.wallet, linearize.Unknown) // the refund
		return ops
	case s.api.save.Name():
		expect(c.wallet, linearize.Accepted)
	case s.api.give.Name():
		for _, to := range c.Wallets {
			expect(to, linearize.Accepted)
		}
	}

	due := time.UnixMilli(booked[c.ID].At).Add(c.delay())
	for _, op := range ops {
		if booked[op.ID] == nil {
			continue // The history reports it as lost.
		}
		delivered := time.UnixMilli(booked[op.ID].At)
		s.checkNotEarly(delivered, due, "entry %d of %s, after %s,", op.ID, op.Key, c.method)
		for _, p := range s.history.paused {
			escaped := due.After(p.from) && delivered.Add(clockSlack).Before(p.to)
			s.cfg.Check(invHeld, !escaped, "entry %d reached %s %v after the start of a pause", op.ID, op.Key, delivered.Sub(p.from))
		}
	}
	return ops
}
