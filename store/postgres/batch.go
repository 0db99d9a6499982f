package postgres

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/meshnode/meshnode/store"
)

// Nodes that share a database must agree on lockSlots and on hash.
const (
	lockSlots = 1 << 18 // the most rows of the table locks; a collision only causes a wait

	// The result log takes this many results of a change, with this many bytes, and this many bytes of a batch. To
	// look up one result, the server reads those of its whole batch.
	logResults, logChangeBytes, logBatchBytes = 3, 1 << 10, 64 << 10
)

func hash(s string) uint32 { return crc32.ChecksumIEEE([]byte(s)) }

// callHash returns the part of a receipt that stands for a call id.
func callHash(call string) []byte { return binary.BigEndian.AppendUint32(nil, hash(call)) }

// batch holds the arguments of commit_batch. The fields of each record are those of its type in
// migrations/3.sql.
type batch struct {
	txns    int // also the number of the one that is being added
	wait    bool
	payload []byte
	log     logBudget

	names, changes, results, rows, discards, refs, updates, sends array
}

func (b *batch) args(locate bool) *args {
	return newArgs().int(int64(b.txns)).bool(b.wait).add(b.payload).
		arrays(b.names, b.changes, b.results, b.rows, b.discards, b.refs, b.updates, b.sends).bool(locate).out(5)
}

// record appends a record of the current transaction to a.
func (b *batch) record(a *array) record { return a.record().int32(b.txns) }

// attach appends value to the payload, and its start and size to r.
func (b *batch) attach(r record, value []byte) record {
	start := len(b.payload) + 1
	b.payload = append(b.payload, value...)
	return r.int32(start).int32(len(value))
}

// lock requests a lock on a name. If message is set, only an ordered message or a timer with that id needs it.
func (b *batch) lock(name, message string) {
	b.record(&b.names).int32(int(hash(name) % lockSlots)).string(message)
}

// ref requests the lock and the lookup of a message, and returns the number of the request.
func (b *batch) ref(m store.MessageID, status store.Status, seq uint64, remove bool) int {
	b.lock(m.ID, "")
	b.record(&b.refs).int32(int(status)).int(int64(seq)).bool(remove).string(m.ID).string(m.Target.Kind).string(m.Target.Key)
	return b.refs.len()
}

func (b *batch) add(t *store.Txn) {
	b.txns++
	writes := len(t.Updates)+len(t.Remove)+len(t.Send) > 0 ||
		slices.ContainsFunc(t.Changes, func(c store.Change) bool { return c.Op != store.Check || len(c.Results) > 0 })
	b.wait = b.wait || writes && !t.NoWait
	version := minVersion(t)
	for i := range t.Changes {
		b.addChange(&t.Changes[i], version, writes)
	}
	for i := range t.Updates {
		u := &t.Updates[i]
		b.lock(u.Target.Kind+u.Target.Key, u.ID)
		ref := b.ref(store.MessageID{Target: u.Target, ID: u.ID}, u.From, u.Seq, false)
		b.record(&b.updates).int32(ref).int32(int(u.From)).int32(int(u.To)).int(u.Delay.Microseconds()).
			int(int64(u.Crashes)).int(int64(u.Code)).bool(u.Claimed).string(u.ID).string(u.Error).bytes(u.Reply)
	}
	for _, timer := range t.Remove {
		b.lock(timer.Target.Kind+timer.Target.Key, "")
		b.ref(timer, 0, 0, true)
	}
	for i := range t.Send {
		m := &t.Send[i]
		if m.Ordered || m.Timer != "" {
			b.lock(m.Target.Kind+m.Target.Key, "")
		}
		ref := b.ref(store.MessageID{Target: m.Target, ID: m.ID}, 0, 0, false)
		b.attach(b.record(&b.sends).int32(ref), m.Body).time(m.Due).int(m.Delay.Microseconds()).bool(m.Ordered).string(m.ID).
			string(m.Target.Kind).string(m.Target.Key).string(m.Method).string(m.Timer).bytes(m.Header)
	}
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
	kind, key := c.Entity.Kind, c.Entity.Key
	if lock && (c.Version == 0 || c.Op == store.Delete) {
		b.lock(kind+key, "")
	}
	r := b.attach(b.record(&b.changes).int32(int(c.Op)), c.State).int(int64(c.Version)).int(int64(version)).int(int64(c.Schema)).
		bool(lock).bool(len(c.Rows)+len(c.Discard) > 0).string(kind).string(key)
	if c.Op == store.Put || c.Op == store.Patch && len(c.Meta) > 0 {
		r.bytes(c.Meta)
	} else {
		r.next(pgtype.ByteaOID, -1)
	}
	r.entries(c.Indexes).receipts(b.log.admit(c))

	change := b.changes.len()
	for i := range c.Results {
		r := &c.Results[i]
		b.record(&b.results).int32(change).int(r.Expires.UnixMicro()).bytes(callHash(r.Call)).string(kind).string(key).string(r.Call).bytes(r.Value)
	}
	for _, row := range c.Rows {
		b.attach(b.record(&b.rows).int32(change), row.Value).string(row.Key)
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
		r.next(pgtype.ByteaOID, -1)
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
	if !c.Op.Writes() || size == 0 || len(c.Results) > logResults || size > logChangeBytes || b.used+size > logBatchBytes {
		return nil
	}
	b.used += size
	return c.Results
}
