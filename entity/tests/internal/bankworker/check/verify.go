//go:build process && linux

package check

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/bank"
)

// Fault is a kind of violation.
type Fault string

// The faults.
const (
	Lost      Fault = "lost"      // an acknowledged transfer or the credit of a debit is missing
	Doubled   Fault = "doubled"   // a transfer was debited or credited more than once
	Reordered Fault = "reordered" // a transfer overtook an earlier one from the same account
	Unwanted  Fault = "unwanted"  // a transfer was refused or is a dead letter, but was applied
	Mismatch  Fault = "mismatch"  // a receipt, a debit, a credit or a balance contradicts another
	WrongSum  Fault = "wrong sum" // the balances do not add up to the deposits
)

// Report is the result of an audit.
type Report struct {
	Accounts       int
	Sum, Deposited int64
	Transfers      int // applied, without deposits
	DeadLetters    int
	Faults         map[Fault][]string // a description of each violation
}

func (r *Report) String() string {
	faults := 0
	for _, list := range r.Faults {
		faults += len(list)
	}
	return fmt.Sprintf("%d accounts hold %d of %d deposited; %d transfers, %d dead letters, %d faults",
		r.Accounts, r.Sum, r.Deposited, r.Transfers, r.DeadLetters, faults)
}

// Err describes the first violation of each kind, or returns nil if there are none.
func (r *Report) Err() (err error) {
	for _, f := range slices.Sorted(maps.Keys(r.Faults)) {
		err = errors.Join(err, fmt.Errorf("%s (%d): %s", f, len(r.Faults[f]), r.Faults[f][0]))
	}
	return err
}

func (r *Report) add(f Fault, format string, args ...any) {
	r.Faults[f] = append(r.Faults[f], fmt.Sprintf(format, args...))
}

// entry is a transfer and its position in a journal.
type entry struct {
	bank.Transfer
	position int
}

// audit holds the first debit and the first credit of each transfer, by id. A deposit is both.
type audit struct {
	Report
	debits, credits map[string]entry
}

func verify(accounts map[string]*bank.Account, dead map[string]bool, clients [][]Receipt) *Report {
	a := &audit{
		Report: Report{Accounts: len(accounts), DeadLetters: len(dead), Faults: map[Fault][]string{}},
		debits: map[string]entry{}, credits: map[string]entry{},
	}
	for name, account := range accounts {
		a.index(name, account)
	}
	if a.Sum != a.Deposited {
		a.add(WrongSum, "the accounts hold %d of %d deposited", a.Sum, a.Deposited)
	}
	for id, debit := range a.debits {
		if _, ok := a.credits[id]; !ok {
			a.add(Lost, "%+v was debited but not credited", debit.Transfer)
		}
		if dead[id] {
			a.add(Unwanted, "%+v is a dead letter", debit.Transfer)
		}
	}
	for name, account := range accounts {
		a.checkCredits(name, account.Journal)
	}
	for _, receipts := range clients {
		a.checkReceipts(receipts, dead)
	}
	return &a.Report
}

// index adds an account's journal to the audit, and compares it with the balance.
func (a *audit) index(name string, account *bank.Account) {
	var balance int64
	for i, t := range account.Journal {
		side, amount := a.credits, t.Amount
		if t.From == name {
			side, amount = a.debits, -t.Amount
		} else if t.To != name {
			a.add(Mismatch, "%+v is in the journal of %s", t, name)
		}
		balance += amount
		if _, ok := side[t.ID]; ok {
			a.add(Doubled, "%+v was applied again by %s", t, name)
			continue
		}
		side[t.ID] = entry{t, i}
		switch t.From {
		case "":
			a.debits[t.ID] = entry{t, i}
			a.Deposited += t.Amount
		case name:
			a.Transfers++
		}
	}
	if a.Sum += account.Balance; balance != account.Balance {
		a.add(Mismatch, "%s has %d, but its journal adds up to %d", name, account.Balance, balance)
	}
}

// checkCredits checks that an account's credits match their debits, in the order of each payer.
func (a *audit) checkCredits(name string, journal []bank.Transfer) {
	latest := map[string]entry{} // by payer
	for i, t := range journal {
		if t.From == name || a.credits[t.ID].position != i {
			continue
		}
		switch debit := a.debits[t.ID]; {
		case debit.Transfer != t:
			a.add(Mismatch, "%+v was credited without such a debit", t)
		case debit.position < latest[t.From].position:
			a.add(Reordered, "%+v was credited after %s, but debited before it", t, latest[t.From].ID)
		default:
			latest[t.From] = debit
		}
	}
}

// checkReceipts checks the receipts of one client. Its sent transfers from one account must be
// debited in order.
func (a *audit) checkReceipts(receipts []Receipt, dead map[string]bool) {
	latest := map[string]entry{} // by payer
	for _, r := range receipts {
		switch debit, applied := a.debits[r.ID]; {
		case !applied && (r.Status == Refused || r.Status == Sent && dead[r.ID]):
		case !applied:
			a.add(Lost, "%+v was %s, but is in no journal", r.Transfer, r.Status)
		case r.Status == Refused:
			a.add(Unwanted, "%+v was refused", r.Transfer)
		case debit.Transfer != r.Transfer:
			a.add(Mismatch, "%+v was applied as %+v", r.Transfer, debit.Transfer)
		case r.Status != Sent || r.From == "":
		case debit.position < latest[r.From].position:
			a.add(Reordered, "%+v was debited before %s, but sent after it", r.Transfer, latest[r.From].ID)
		default:
			latest[r.From] = debit
		}
	}
}
