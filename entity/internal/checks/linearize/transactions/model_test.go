package transactions

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/linearize"
)

func TestCheck(t *testing.T) {
	const paid, overlapping, later, refused, left, right = 0, 1, 2, 3, 4, 5
	payer, payee, saver := account{Cash: -7, Last: 1}, account{Cash: 7, Last: 1}, account{Cash: 2, Savings: 5, Last: 2}
	for name, c := range map[string]struct {
		change func(*group)
		want   string
	}{
		"Correct":            {func(*group) {}, "<nil>"},
		"SnapshotAfterWrite": {func(g *group) { g.ops[overlapping].Seen = []account{payer, payee} }, "<nil>"},
		"UnknownApplied":     {func(g *group) { g.ops[paid].forget(linearize.Unknown) }, "<nil>"},
		"UnknownNotApplied":  {func(g *group) { g.ops[refused].forget(linearize.Unknown) }, "<nil>"},
		"TornSnapshot":       {func(g *group) { g.ops[overlapping].Seen[1] = payee }, "the total is 7"},
		"StaleRead":          {func(g *group) { g.ops[later].Seen[0] = account{} }, "Illegal"},
		"DirtyRead":          {func(g *group) { g.ops[paid].forget(linearize.Unknown); g.journals = g.journals[1:] }, "Illegal"},
		"WriteSkew":          {func(g *group) { g.ops[right].Seen[1] = payee }, "Illegal"},
		"WrongRefusal":       {func(g *group) { g.ops[refused].Request.Amount = 1 }, "Illegal"},
		"Lost":               {func(g *group) { g.journals = g.journals[1:] }, "lost"},
		"LostMessage":        {func(g *group) { g.ops[refused].forget(linearize.Accepted) }, "lost"},
		"Doubled":            {func(g *group) { g.journals = append(g.journals, g.journals[0]) }, "twice"},
		"RefusalApplied":     {func(g *group) { g.journals = append(g.journals, entry{4, g.ops[refused].Seen}) }, "has failed"},
		"RejectedApplied":    {func(g *group) { g.ops[paid].forget(linearize.Rejected) }, "has failed"},
		"ReplyOfAnotherRun":  {func(g *group) { g.journals[0].Seen = []account{payer, payee} }, "another run"},
	} {
		t.Run(name, func(t *testing.T) {
			g := &group{ops: []*operation{
				paid:        {Type: transfer, Accounts: []int{0, 1}, Request: request{ID: 1, Amount: 7}, Call: 1, Return: 3, Seen: []account{{}, {}}},
				overlapping: {Type: snapshot, Accounts: []int{0, 1}, Call: 2, Return: 4, Seen: []account{{}, {}}},
				later:       {Type: read, Accounts: []int{1}, Call: 5, Return: 6, Seen: []account{payee}},
				refused:     {Type: transfer, Accounts: []int{0, 3}, Request: request{ID: 4, Amount: 7}, Call: 7, Return: 8, Seen: []account{payer, {}}, Refused: true},
				left:        {Type: jointSave, Accounts: []int{1, 2}, Request: request{ID: 2, Amount: 5}, Call: 9, Return: 12, Seen: []account{payee, {}}},
				right:       {Type: jointSave, Accounts: []int{2, 1}, Request: request{ID: 3, Amount: 5}, Call: 10, Return: 11, Seen: []account{{}, saver}},
			}}
			for _, op := range g.ops {
				if op.Outcome = linearize.Acked; op.Request.ID != 0 && !op.Refused {
					g.journals = append(g.journals, entry{op.Request.ID, op.Seen})
				}
			}
			c.change(g)
			if err := g.check(); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got %v; want %s", err, c.want)
			}
		})
	}
}

// forget removes the answer.
func (op *operation) forget(outcome linearize.Outcome) {
	op.Outcome, op.Return, op.Seen, op.Refused = outcome, math.MaxInt64, nil, false
}

func TestEmptyHistoryFails(t *testing.T) {
	if _, err := new(Workload).Check(); !strings.Contains(fmt.Sprint(err), "too few") {
		t.Errorf("got %v", err)
	}
}
