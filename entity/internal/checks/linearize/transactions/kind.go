// Package transactions checks that calls with and without participants are strictly serializable. The simulator's
// tests and those with real processes share its entities, its workload and its model.
//
// Accounts form small groups, and no call leaves its group. So a history is strictly serializable if each group is
// linearizable as one object. Each call reports the states that it has seen. A write also adds that report to the
// journal of the called account, which resolves the outcomes that callers never learned.
package transactions

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

// cashLimit is how far a transfer may raise or lower an account's cash from 0.
const cashLimit = 10

// account is the state of an entity.
//
// Invariant: the Cash and Savings of a group add up to 0.
type account struct {
	Cash, Savings int
	Last          int64 // the id of the latest write
}

type request struct {
	ID     int64
	Others []string // the participants
	Amount int
	Pause  time.Duration // so that other calls can overtake it

	Catch, Overdraw bool // a transfer skips a participant that refuses; it ignores its own limit
	Rows            int  // how many of the latest journal entries a read loads
}

// result is the reply to any call, or the content of its refusal.
type result struct {
	Seen    []account // before the call: the called account, and then the participants
	Refused bool
	Journal []entry `json:",omitempty"`
}

// entry is a write in a journal. That of a participant has no Seen.
type entry struct {
	ID   int64
	Seen []account
}

var (
	kind         = entity.New[account]("transactions")
	journal      = entity.NewList[entry](kind, "journal")
	participants = entity.Participants(kind, "Others")

	transferMethod  = entity.NewMethod[request, result](kind, "Transfer", participants)
	depositMethod   = entity.NewMethod[request, result](kind, "Deposit")
	saveMethod      = entity.NewMethod[request, result](kind, "Save")
	jointSaveMethod = entity.NewMethod[request, result](kind, "JointSave", participants)
	readQuery       = entity.NewQuery[request, result](kind, "Read")
	snapshotQuery   = entity.NewQuery[request, result](kind, "Snapshot", participants)
)

// Serve registers the entities that a Workload calls.
func Serve(host *entity.Host) {
	transferMethod.Handle(host, handleTransfer)
	depositMethod.Handle(host, handleDeposit)
	saveMethod.Handle(host, handleSave)
	jointSaveMethod.Handle(host, handleSave)
	readQuery.Handle(host, handleRead)
	snapshotQuery.Handle(host, handleRead)
}

// handleTransfer pays the amount to each participant. It checks its own limit last, so that a refusal has effects to undo.
func handleTransfer(ctx *entity.Context, a *account, req *request) (*result, error) {
	r := &result{Seen: []account{*a}}
	for _, key := range req.Others {
		deposit, err := resultOf(depositMethod.Call(ctx, nil, key, req))
		if err != nil {
			return nil, err
		}
		if r.Seen = append(r.Seen, deposit.Seen...); !deposit.Refused {
			a.Cash -= req.Amount
		} else if !req.Catch {
			r.Refused = true
		}
	}
	time.Sleep(req.Pause)
	r.Refused = r.Refused || a.Cash < -cashLimit && !req.Overdraw
	return a.write(ctx, entry{req.ID, r.Seen}, r)
}

func handleDeposit(ctx *entity.Context, a *account, req *request) (*result, error) {
	before := *a
	a.Cash += req.Amount
	return a.write(ctx, entry{ID: req.ID}, &result{Seen: []account{before}, Refused: a.Cash > cashLimit})
}

// handleSave moves the amount to the savings if the cash of all its accounts covers it, and else back. It only reads
// the participants, so snapshot isolation would allow write skew.
func handleSave(ctx *entity.Context, a *account, req *request) (*result, error) {
	r, err := handleRead(ctx, a, req)
	if err != nil {
		return nil, err
	}
	a.save(req.Amount, r.Seen)
	return a.write(ctx, entry{req.ID, r.Seen}, r)
}

func (a *account) save(amount int, cover []account) {
	cash := 0
	for _, c := range cover {
		cash += c.Cash
	}
	if cash < amount {
		amount = -amount
	}
	a.Cash -= amount
	a.Savings += amount
}

func handleRead(ctx *entity.Context, a *account, req *request) (r *result, err error) {
	r = &result{Seen: []account{*a}}
	if time.Sleep(req.Pause); req.Rows > 0 {
		if r.Journal, err = journal.Last(ctx, req.Rows); err != nil {
			return nil, err
		}
		if r.Seen[0].Last = 0; len(r.Journal) > 0 { // the model then checks that the rows belong to the state
			r.Seen[0].Last = r.Journal[len(r.Journal)-1].ID
		}
	}
	for _, key := range req.Others {
		other, err := readQuery.Call(ctx, nil, key, &request{Rows: req.Rows})
		if err != nil {
			return nil, err
		}
		r.Seen = append(r.Seen, other.Seen...)
		r.Journal = append(r.Journal, other.Journal...)
	}
	return r, nil
}

// refusalMark encloses the result in the error of a refusal.
const refusalMark = "|"

// write records e, and only then turns a refusal into an error.
func (a *account) write(ctx *entity.Context, e entry, r *result) (*result, error) {
	a.Last = e.ID
	if _, err := journal.Push(ctx, e); err != nil || !r.Refused {
		return r, err
	}
	text, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	return nil, rpc.Errorf(rpc.InvalidArgument, "%s%s%[1]s", refusalMark, text)
}

// resultOf turns the error of a refusal back into its result.
func resultOf(r *result, err error) (*result, error) {
	if rpc.CodeOf(err) == rpc.InvalidArgument {
		if parts := strings.Split(err.Error(), refusalMark); len(parts) == 3 {
			r = new(result)
			err = json.Unmarshal([]byte(parts[1]), r)
		}
	}
	return r, err
}
