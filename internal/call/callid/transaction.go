package callid

import "strings"

// TransactionKey is the metadata key of a call's Transaction.
const TransactionKey = "mesh-transaction"

// MaxTransaction is the length of the longest Transaction that a gateway accepts, in bytes.
const MaxTransaction = 16 << 10

// Transaction is the set of entities that the handlers waiting for a call may have changed without a commit so far.
// The call must not read those, because it would miss the changes. A forged value only makes its own call fail.
//
// Invariant: it has a short digest of each entity and of each of their kinds, so its size does not depend on the keys.
type Transaction string

// With returns t with one more entity.
func (t Transaction) With(kind, key string) Transaction {
	if !t.HasKind(kind) {
		t += Transaction(member(kind))
	}
	return t + Transaction(member(kind, key))
}

// Has reports whether the entity is in t.
func (t Transaction) Has(kind, key string) bool {
	return t != "" && strings.Contains(string(t), member(kind, key))
}

// HasKind reports whether any entity of the kind is in t.
func (t Transaction) HasKind(kind string) bool {
	return t != "" && strings.Contains(string(t), member(kind))
}

func member(parts ...string) string { return Digest(parts...)[:16] + "." }
