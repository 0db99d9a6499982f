package outbox

import (
	"iter"

	"github.com/meshnode/meshnode/internal/storage/statestore"
)

// Bucket is a part of a partition's state: keys in byte order, each with a value. Tx.Bucket returns
// it, and it is valid as long as its Tx.
//
// Values have checksums on the disk. A damaged value reads as missing, and the transaction then
// fails with ErrCorrupt, whatever the handler returns.
type Bucket statestore.Bucket

func (b *Bucket) store() *statestore.Bucket { return (*statestore.Bucket)(b) }

// Get returns the value of a key, or nil if there is none. The caller must not change the slice,
// which is valid until the handler returns.
func (b *Bucket) Get(key []byte) []byte { return b.store().Get(key) }

// Put sets the value of a key. It copies both. A key has 1 to 16,384 bytes, and a value at most 16
// MiB. Put returns an error if one of them has another length, if the name of the bucket has, or if
// the Tx is no longer valid.
func (b *Bucket) Put(key, value []byte) error { return b.store().Put(key, value) }

// Delete removes a key. Deleting a missing key is no error.
func (b *Bucket) Delete(key []byte) error { return b.store().Delete(key) }

// From yields the entries whose keys are not less than key, in order. A nil key yields all entries.
// The slices must not be changed and are valid until the handler returns. The handler may write to
// the bucket during the iteration, which then yields the entries ahead as they are at that time.
func (b *Bucket) From(key []byte) iter.Seq2[[]byte, []byte] { return b.store().From(key) }
