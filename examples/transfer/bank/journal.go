package bank

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/meshnode/meshnode/outbox"
)

// The buckets in which each partition stores its accounts.
const (
	AccountsBucket = "accounts" // name → Account
	JournalBucket  = "journal"  // name, 0, number of the entry (8 bytes, big endian) → Entry
)

// Account is a balance and the number of entries in its journal.
//
// Invariant: Balance is the sum of the amounts in the journal. The entries are numbered from 1 to
// Entries.
type Account struct {
	Name    string `json:"-"`
	Balance int64  `json:"balance"`
	Entries uint64 `json:"entries"`
	Opened  bool   `json:"opened"` // false if money arrived before the account was opened
}

// Kind is the kind of a journal entry.
type Kind string

// The kinds of entries.
const (
	Opened   Kind = "open"
	Debited  Kind = "debit"
	Credited Kind = "credit"

	// Refused appears only in receipts. It records that a transfer was permanently refused.
	Refused Kind = "refused"
)

// Entry is one entry in an account's journal.
type Entry struct {
	Kind   Kind   `json:"kind"`
	ID     string `json:"id"`             // of the transfer
	Peer   string `json:"peer,omitempty"` // the other account
	Amount int64  `json:"amount"`         // change of the balance
}

// load reads an account. It returns an empty one if the account does not exist.
func load(tx *outbox.Tx, name string) (*Account, error) {
	a := &Account{Name: name}
	text := tx.Bucket(AccountsBucket).Get([]byte(name))
	if text == nil {
		return a, nil
	}
	return a, json.Unmarshal(text, a)
}

// book applies an entry to the balance and appends it to the journal.
func (a *Account) book(tx *outbox.Tx, e Entry) error {
	a.Balance += e.Amount
	a.Entries++
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	if err := tx.Bucket(JournalBucket).Put(JournalKey(a.Name, a.Entries), line); err != nil {
		return err
	}
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return tx.Bucket(AccountsBucket).Put([]byte(a.Name), text)
}

// JournalKey returns the key of an entry in JournalBucket.
func JournalKey(account string, number uint64) []byte {
	return binary.BigEndian.AppendUint64(append([]byte(account), 0), number)
}

// ParseJournalKey splits a key made by JournalKey.
func ParseJournalKey(key []byte) (account string, number uint64, err error) {
	at := bytes.IndexByte(key, 0)
	if at < 0 || len(key) != at+9 {
		return "", 0, fmt.Errorf("bank: %q is no key of a journal", key)
	}
	return string(key[:at]), binary.BigEndian.Uint64(key[at+1:]), nil
}
