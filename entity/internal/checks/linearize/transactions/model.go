package transactions

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/meshnode/meshnode/entity/internal/linearize"
)

// effect is the sequential specification: what op makes of the accounts that it has seen, and whether it is refused.
func (op *operation) effect() (after []account, refused bool) {
	after, req := slices.Clone(op.Seen), &op.Request
	switch own := &after[0]; op.Type {
	case save, jointSave:
		own.Last = req.ID
		own.save(req.Amount, op.Seen)
	case transfer, sentTransfer:
		own.Last = req.ID
		for i := 1; i < len(after); i++ {
			if to := &after[i]; to.Cash+req.Amount <= cashLimit {
				own.Cash, to.Cash, to.Last = own.Cash-req.Amount, to.Cash+req.Amount, req.ID
			} else if !req.Catch {
				return op.Seen, true
			}
		}
		if own.Cash < -cashLimit && !req.Overdraw {
			return op.Seen, true
		}
	}
	return after, false
}

// version is one state of an account. It never recurs, because each write has its own id.
type version struct {
	index int // in the group
	account
}

// state is the model of a group.
type state [groupSize]struct {
	account
	observers int // the operations so far that have seen this version
}

// model returns the specification of a group with this history.
//
// In every linearization, a write follows all other operations that have seen the version which it replaces.
// Requiring that accepts the same histories, and porcupine never has to backtrack in a correct one.
func model(history []porcupine.Operation) porcupine.Model {
	observers := map[version]int{}
	for _, h := range history {
		op := h.Input.(*operation)
		for n, i := range op.Accounts {
			observers[version{i, op.Seen[n]}]++
		}
	}
	return porcupine.Model{
		Init: func() any { return state{} },
		Step: func(before, input, _ any) (bool, any) {
			s := before.(state)
			op := input.(*operation)
			after, refused := op.effect()
			for n, i := range op.Accounts {
				a := &s[i]
				writes := after[n] != op.Seen[n]
				if a.observers++; a.account != op.Seen[n] || writes && a.observers < observers[version{i, a.account}] {
					return false, nil
				} else if writes {
					a.account = after[n]
					a.observers = 0
				}
			}
			return refused == op.Refused, s
		},
	}
}

// resolve compares op with its entries in the journal. If it was applied without an answer, that sets Seen.
func (op *operation) resolve(applied []entry) error {
	writes := op.Type != read && op.Type != snapshot && !op.Refused && op.Outcome != linearize.Rejected
	switch {
	case len(applied) == 0 && writes && op.Outcome != linearize.Unknown:
		return fmt.Errorf("lost: %+v", *op)
	case len(applied) == 0:
		return nil
	case len(applied) > 1:
		return fmt.Errorf("applied twice: %+v", *op)
	case !writes:
		return fmt.Errorf("applied, although it has failed: %+v", *op)
	case op.Outcome == linearize.Acked && !slices.Equal(op.Seen, applied[0].Seen):
		return fmt.Errorf("applied to %+v, but answered by another run: %+v", applied[0].Seen, *op)
	}
	op.Seen = applied[0].Seen
	return nil
}

func (op *operation) checkTotal() error {
	total := 0
	for _, a := range op.Seen {
		total += a.Cash + a.Savings
	}
	if op.Type == snapshot && total != 0 {
		return fmt.Errorf("the total is %d in %+v", total, *op)
	}
	return nil
}

// check returns an error unless the journals match the outcomes, each snapshot has the total 0, and porcupine finds a
// linearization in time.
func (g *group) check() error {
	applied := map[int64][]entry{}
	for _, e := range g.journals {
		if len(e.Seen) > 0 {
			applied[e.ID] = append(applied[e.ID], e)
		}
	}
	var history []porcupine.Operation
	var outcome, total, order error // the first of each
	for _, op := range g.ops {
		outcome, total = cmp.Or(outcome, op.resolve(applied[op.Request.ID])), cmp.Or(total, op.checkTotal())
		if op.Seen != nil || op.Outcome == linearize.Acked {
			if len(op.Seen) != len(op.Accounts) {
				return fmt.Errorf("the reply does not match the request: %+v", *op)
			}
			history = append(history, porcupine.Operation{Input: op, Call: op.Call, Return: op.Return})
		}
	}
	if result, info := porcupine.CheckOperationsVerbose(model(history), history, time.Minute); result != porcupine.Ok {
		order = fmt.Errorf("porcupine's result for %d operations is %s; it cannot order%s", len(history), result, unordered(history, info))
	}
	return errors.Join(order, outcome, total)
}

// unordered lists the first few operations that the longest partial linearization lacks.
func unordered(history []porcupine.Operation, info porcupine.LinearizationInfo) (list string) {
	longest := slices.MaxFunc(append(slices.Concat(info.PartialLinearizations()...), nil), func(a, b []int) int { return len(a) - len(b) })
	for i, listed := 0, 0; i < len(history) && listed < 5; i++ {
		if !slices.Contains(longest, i) {
			list = fmt.Sprintf("%s\n  %+v", list, history[i].Input)
			listed++
		}
	}
	return list
}
