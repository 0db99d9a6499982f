package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// chunkBytes is the size at which a chunk is sent.
const chunkBytes = 64 << 10

// maxKey limits the keys that Restore accepts, in bytes. Every valid key is shorter.
const maxKey = 4096

// Dump passes all items of the database to send, in chunks for Machine.Restore.
func Dump(snapshot *kv.Snapshot, send func(chunk []byte) error) error {
	noCooldown := func() {} // The store lacks a copy until this ends.
	if err := sendChunks(snapshot, allTables(), noCooldown, send, func(c *coder, _ *kv.View, it kv.Item) { c.kvItem(&it) }); err != nil {
		return err
	}
	return snapshot.Verify()
}

// Restore writes a chunk of Dump to the database.
func (m *Machine) Restore(chunk []byte) error {
	return decodeChunk(bytes.Clone(chunk), (*coder).kvItem, func(it kv.Item) error {
		if it.Key == "" || it.Key[0] == 0 || len(it.Key) > maxKey {
			return ErrMalformed
		}
		if it.Value == nil {
			it.Value = []byte{}
		}
		m.DB.Put(it)
		return nil
	})
}

func (c *coder) kvItem(v *kv.Item) {
	text(c, &v.Key)
	text(c, &v.Value)
	number(c, &v.Expires)
}

func (c *coder) exportQuery(q *store.ExportQuery) {
	text(c, &q.Kind)
	text(c, &q.Prefix)
	c.bool(&q.NoStates)
	c.bool(&q.NoResults)
	c.bool(&q.NoMessages)
}

// EncodeExportQuery returns the query of Export.
func EncodeExportQuery(q store.ExportQuery) []byte { return encode(nil, &q, (*coder).exportQuery) }

// Export passes the records of a query to send, in chunks for DecodeExport. It calls cooldown between them.
func Export(snapshot *kv.Snapshot, query []byte, cooldown func(), send func(chunk []byte) error) error {
	q, err := decode(query, (*coder).exportQuery)
	if err != nil {
		return err
	}
	entities, rows, messages := exportedPrefixes(q)
	var filter rowFilter
	add := func(c *coder, view *kv.View, it kv.Item) {
		if it.Key[:1] == tableRows {
			if filter.accept(view, it) {
				c.item(&store.Item{Entity: filter.entity, Row: &store.Row{Key: it.Key[rowPrefixSize:], Value: it.Value}})
			}
			return
		}
		item := exported(view, it)
		if q.Has(&item) {
			c.item(&item)
		}
		if item.Record != nil && q.Kind != "" {
			if e := mustDecode(it, (*coder).storedEntity); e.incarnation != 0 {
				rows = append(rows, rowPrefix(e.incarnation))
			}
		}
	}
	scan := func(omit bool, prefixes ...string) {
		if err == nil && !omit {
			err = sendChunks(snapshot, prefixes, cooldown, send, add)
		}
	}
	scan(q.NoStates, entities...)
	scan(q.NoStates, rows...)
	scan(q.NoResults, tableResults)
	scan(q.NoMessages, messages...)
	if err != nil || q.Kind != "" {
		return err
	}
	return snapshot.Verify()
}

// exportedPrefixes returns the prefixes of the items that q selects. With a kind, only the entities tell those of their rows.
func exportedPrefixes(q store.ExportQuery) (entities, rows, messages []string) {
	if q.Kind == "" {
		return []string{tableEntities, tableIndexed}, []string{tableRows}, []string{tableStatus}
	}
	for length := len(q.Prefix); length <= store.MaxKey; length++ { // That precedes the key in tableTargets.
		messages = append(messages, newKey(tableTargets, q.Kind, string(binary.AppendUvarint(nil, uint64(length)))+q.Prefix))
	}
	return []string{newKey(tableEntities, q.Kind, q.Prefix), newKey(tableIndexed, q.Kind, q.Prefix)}, nil, messages
}

// rowFilter follows a scan of tableRows, to tell the rows from the garbage.
type rowFilter struct {
	prefix    string // of the latest incarnation whose entity exists
	entity    store.EntityID
	discarded []store.Range // the incarnation's ranges that the scan has not passed, ordered by From
}

// accept reports whether the next item is a row of f.entity.
func (f *rowFilter) accept(view *kv.View, it kv.Item) bool {
	if len(it.Key) == rowPrefixSize { // deleting an entity deletes this item at once
		*f = rowFilter{prefix: it.Key, entity: mustDecode(it, (*coder).entity)}
		for garbage := range view.Scan(tableGarbage+it.Key, "") {
			f.discarded = append(f.discarded, garbageRange(garbage))
		}
		return false
	}
	for len(f.discarded) > 0 && f.discarded[0].To <= it.Key {
		f.discarded = f.discarded[1:]
	}
	entityExists := it.Key[:rowPrefixSize] == f.prefix
	discarded := len(f.discarded) > 0 && it.Key >= f.discarded[0].From
	return entityExists && !discarded
}

// exported returns the record of an item of one of the tables of Export, except tableRows.
func exported(view *kv.View, it kv.Item) (out store.Item) {
	reader := &session{view: view}
	switch it.Key[:1] {
	case tableEntities, tableIndexed:
		parts := splitKey(it.Key, 2)
		e := mustDecode(it, (*coder).storedEntity)
		e.Entity = store.EntityID{Kind: parts[0], Key: parts[1]}
		out.Entity = e.Entity
		out.Record = new(reader.record(&e))
	case tableResults:
		parts := splitKey(it.Key, 3)
		out.Entity = store.EntityID{Kind: parts[1], Key: parts[2]}
		out.Result = &store.Result{Call: parts[0], Value: it.Value, Expires: timeOf(it.Expires)}
	default:
		out.Message = reader.message(string(it.Value))
		out.Entity = out.Message.Target
		if it.Expires != 0 {
			out.Expires = timeOf(it.Expires)
		}
	}
	return out
}

// DecodeExport calls yield with each record in a chunk of Export.
func DecodeExport(chunk []byte, yield func(store.Item) error) error {
	return decodeChunk(bytes.Clone(chunk), (*coder).item, yield)
}

// sendChunks encodes the items with the prefixes. It does not hold the snapshot's lock during send.
func sendChunks(
	snapshot *kv.Snapshot, prefixes []string, cooldown func(), send func([]byte) error, add func(*coder, *kv.View, kv.Item),
) error {
	var c coder
	from := "" // This is where the scan of prefixes[0] continues.
	for len(prefixes) > 0 {
		full := false
		err := snapshot.Read(func(view *kv.View) {
			readBytes := 0 // This includes the items that add omits, which bounds the time under the lock.
			for it := range view.Scan(prefixes[0], from) {
				add(&c, view, it)
				readBytes += len(it.Key) + len(it.Value)
				full = readBytes >= chunkBytes || len(c.buf) >= chunkBytes
				if full {
					from = it.Key + "\x00"
					return
				}
			}
			prefixes = prefixes[1:]
			from = ""
		})
		if err != nil {
			return err
		}
		if full {
			cooldown()
		}

		last := len(prefixes) == 0
		if len(c.buf) > 0 && (full || last) {
			if err := sendOrRelease(snapshot, send, c.buf); err != nil {
				return err
			}
			c.buf = c.buf[:0]
		}
	}
	return nil
}

// sendTimeout is how long a snapshot stays open for a node that takes no chunk, because the file grows meanwhile.
const sendTimeout = 2 * time.Minute

// sendOrRelease sends a chunk, and closes the snapshot if that takes sendTimeout.
func sendOrRelease(snapshot *kv.Snapshot, send func([]byte) error, chunk []byte) error {
	release := time.AfterFunc(sendTimeout, snapshot.Close)
	err := send(chunk)
	if !release.Stop() {
		return fmt.Errorf("the receiver has stalled for %v, so the snapshot was released", sendTimeout)
	}
	return err
}

func decodeChunk[T any](chunk []byte, layout func(*coder, *T), yield func(T) error) error {
	c := coder{buf: chunk, decoding: true}
	for len(c.buf) > 0 {
		var v T
		layout(&c, &v)
		if c.failed {
			return ErrMalformed
		}
		if err := yield(v); err != nil {
			return err
		}
	}
	return nil
}

func allTables() []string {
	return []string{
		tableBlobs, tableEntities, tableGarbage, tableIndexed, tableIndexSets, tableMessages, tableOldReady, tableOrdered,
		tableReady, tableResults, tableStatus, tableTargets, tableUploads, tableRows, tableIndex,
	}
}
