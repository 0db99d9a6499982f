package postgres

import (
	"encoding/binary"
	"hash/crc32"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// lockSlots is the most rows of the table locks. A collision only causes a wait. Nodes that share a database must
// agree on it, and on hash.
const lockSlots = 1 << 18

// The limits of the result log. They are low, because the server reads the results of a whole batch to look up one.
const (
	// logResults is the most results of one change.
	logResults = 3
	// logChangeBytes limits the size of those results.
	logChangeBytes = 1 << 10
	// logBatchBytes limits the size of the results of a batch.
	logBatchBytes = 64 << 10
)

func hash(s string) uint32 { return crc32.ChecksumIEEE([]byte(s)) }

// callHash returns the part of a receipt that stands for a call id.
func callHash(call string) []byte { return binary.BigEndian.AppendUint32(nil, hash(call)) }

// batch holds the arguments of commit_batch. The fields of each record are those of its type in
// migrations/3.sql.
type batch struct {
	// txns counts the transactions. It is also the number of the one that is being added.
	txns int
	// wait means that a transaction wants to wait for its locks.
	wait bool
	// payload has the states, the values of rows and the bodies of messages.
	payload []byte
	log     logBudget

	names    array // of name_lock
	changes  array // of change
	results  array // of result
	rows     array // of row_write
	discards array // of row_range
	refs     array // of message_ref
	updates  array // of message_update
	sends    array // of new_message
}

func (b *batch) args(locate bool) *args {
	return newArgs().
		int(int64(b.txns)).
		bool(b.wait).
		add(b.payload).
		arrays(b.names, b.changes, b.results, b.rows, b.discards, b.refs, b.updates, b.sends).
		bool(locate).
		out(5)
}

// record appends a record of the current transaction to a.
func (b *batch) record(a *array) record { return a.record().int32(b.txns) }

// attach appends value to the payload, and its start and size to r.
func (b *batch) attach(r record, value []byte) record {
	start := len(b.payload) + 1
	b.payload = append(b.payload, value...)
	return r.int32(start).int32(len(value))
}

// lock requests a lock on a name.
func (b *batch) lock(name string) { b.lockIfOrderedOrTimer(name, "") }

// lockIfOrderedOrTimer is lock, but unless message is empty, only an ordered message or a timer with that id needs it.
func (b *batch) lockIfOrderedOrTimer(name, message string) {
	slot := int(hash(name) % lockSlots)
	b.record(&b.names).int32(slot).string(message)
}

// nameOf returns the name whose lock protects the creation of an entity, and the set of its messages.
func nameOf(id store.EntityID) string { return id.Kind + id.Key }

// messageRef is a message that a transaction uses.
type messageRef struct {
	store.MessageID
	// status and seq are what an Update expects. They are 0 otherwise.
	status store.Status
	seq    uint64
	// remove means that the message is a timer to remove.
	remove bool
}

// ref requests the lock and the lookup of a message, and returns the number of the request.
func (b *batch) ref(m messageRef) int {
	b.lock(m.ID)
	b.record(&b.refs).
		int32(int(m.status)).
		int(int64(m.seq)).
		bool(m.remove).
		string(m.ID).
		string(m.Target.Kind).
		string(m.Target.Key)
	return b.refs.len()
}

// usesMessages reports whether t updates, removes or sends any.
func usesMessages(t *store.Txn) bool {
	return len(t.Updates) > 0 || len(t.Remove) > 0 || len(t.Send) > 0
}

// usesRows reports whether c writes or discards any.
func usesRows(c *store.Change) bool { return len(c.Rows) > 0 || len(c.Discard) > 0 }

// onlyChecks reports whether c writes nothing, not even a result.
func onlyChecks(c *store.Change) bool { return c.Op == store.Check && len(c.Results) == 0 }

// isReadOnly reports whether t only checks versions, and so needs no locks.
func isReadOnly(t *store.Txn) bool {
	for i := range t.Changes {
		if !onlyChecks(&t.Changes[i]) {
			return false
		}
	}
	return !usesMessages(t)
}

func (b *batch) add(t *store.Txn) {
	b.txns++
	needsLocks := !isReadOnly(t)
	if needsLocks && !t.NoWait {
		b.wait = true
	}

	version := minVersion(t)
	for i := range t.Changes {
		b.addChange(&t.Changes[i], version, needsLocks)
	}
	for i := range t.Updates {
		b.addUpdate(&t.Updates[i])
	}
	for _, timer := range t.Remove {
		b.lock(nameOf(timer.Target))
		b.ref(messageRef{MessageID: timer, remove: true})
	}
	for i := range t.Send {
		b.addSend(&t.Send[i])
	}
}

// statusUnattempted replaces Pending as the old status of an update with Unattempted. A new field in the type
// message_update would need a migration.
const statusUnattempted store.Status = 0

func (b *batch) addUpdate(u *store.Update) {
	b.lockIfOrderedOrTimer(nameOf(u.Target), u.ID)
	ref := b.ref(messageRef{MessageID: store.MessageID{Target: u.Target, ID: u.ID}, status: u.From, seq: u.Seq})
	old := u.From
	if u.Unattempted {
		old = statusUnattempted
	}
	b.record(&b.updates).
		int32(ref).
		int32(int(old)).
		int32(int(u.To)).
		int(u.Delay.Microseconds()).
		int(int64(u.Crashes)).
		int(int64(u.Code)).
		bool(u.Claimed).
		string(u.ID).
		string(u.Error).
		bytes(u.Reply)
}

func (b *batch) addSend(m *store.Message) {
	if m.Ordered || m.Timer != "" {
		b.lock(nameOf(m.Target))
	}
	ref := b.ref(messageRef{MessageID: store.MessageID{Target: m.Target, ID: m.ID}})
	r := b.record(&b.sends).int32(ref)
	b.attach(r, m.Body).
		time(m.Due).
		int(m.Delay.Microseconds()).
		bool(m.Ordered).
		string(m.ID).
		string(m.Target.Kind).
		string(m.Target.Key).
		string(m.Method).
		string(m.Timer).
		bytes(m.Header)
}

// minVersion returns the lowest version that t may give to the entities that it writes, or 0 if there are none.
func minVersion(t *store.Txn) (version store.Version) {
	for i := range t.Changes {
		if c := &t.Changes[i]; c.Op.Writes() {
			version = max(version, c.Version+1)
		}
	}
	return version
}

// addChange encodes c. If lock is set, it requests a lock on the entity's row, and also on its name if it has
// no row or is being deleted.
func (b *batch) addChange(c *store.Change, version store.Version, lock bool) {
	if lock && (c.Version == 0 || c.Op == store.Delete) {
		b.lock(nameOf(c.Entity))
	}

	r := b.record(&b.changes).int32(int(c.Op))
	b.attach(r, c.State).
		int(int64(c.Version)).
		int(int64(version)).
		int(int64(c.Schema)).
		bool(lock).
		bool(usesRows(c)).
		string(c.Entity.Kind).
		string(c.Entity.Key)
	replacesMeta := c.Op == store.Put || (c.Op == store.Patch && len(c.Meta) > 0)
	if replacesMeta {
		r.bytes(c.Meta)
	} else {
		r.nullBytes()
	}
	r.entries(c.Indexes).receipts(b.log.admit(c))

	change := b.changes.len()
	for i := range c.Results {
		result := &c.Results[i]
		b.record(&b.results).
			int32(change).
			int(result.Expires.UnixMicro()).
			bytes(callHash(result.Call)).
			string(c.Entity.Kind).
			string(c.Entity.Key).
			string(result.Call).
			bytes(result.Value)
	}
	for _, row := range c.Rows {
		write := b.record(&b.rows).int32(change)
		b.attach(write, row.Value).string(row.Key)
	}
	for _, keys := range c.Discard {
		b.record(&b.discards).int32(change).string(keys.From).string(keys.To)
	}
}

// entries appends the fields index_names and index_values.
func (r record) entries(entries []store.IndexEntry) record {
	var names, values array
	for _, entry := range entries {
		names.string(entry.Index)
		values.string(entry.Value)
	}
	return r.strings(names).strings(values)
}

// receipts appends the latest expiry of the results, and logResults hashes. Those without a result are NULL.
func (r record) receipts(results []store.Result) {
	var expires time.Time
	for i := range results {
		if results[i].Expires.After(expires) {
			expires = results[i].Expires
		}
	}
	r.time(expires)
	for i := range results {
		r.bytes(callHash(results[i].Call))
	}
	for range logResults - len(results) {
		r.nullBytes()
	}
}

// logBudget counts the bytes that a batch adds to the result log.
type logBudget struct{ used int }

// admit returns the results of c, or nil if they do not suit the log.
func (b *logBudget) admit(c *store.Change) []store.Result {
	size := 0
	for _, r := range c.Results {
		size += len(c.Entity.Kind) + len(c.Entity.Key) + len(r.Call) + len(r.Value)
	}

	// A receipt needs an entity that is written anyway.
	if !c.Op.Writes() || size == 0 {
		return nil
	}
	fits := len(c.Results) <= logResults && size <= logChangeBytes && b.used+size <= logBatchBytes
	if !fits {
		return nil
	}
	b.used += size
	return c.Results
}
