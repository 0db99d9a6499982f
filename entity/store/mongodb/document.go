package mongodb

import (
	"fmt"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
)

// The types of documents. They are stored, and Export relies on garbage sorting before rows.
const (
	typeHead    = "e" // an entity's state; also the lock on its records, so it may exist without the entity
	typeGarbage = "g" // a range of rows to delete
	typeEntry   = "i" // an index entry with a value
	typeMessage = "m"
	typePart    = "p" // a part of a blob
	typeResult  = "r"
	typeRow     = "w"
)

// sep occurs in no result of encode, and sorts after all their characters.
const sep = "\u0100"

// encode turns each byte into a code point. That is valid UTF-8 in the same order; binary data would sort by length.
func encode(s string) string {
	var b strings.Builder
	b.Grow(len(s))
	for i := range len(s) {
		b.WriteRune(rune(s[i]))
	}
	return b.String()
}

func decode(s string) string {
	b := make([]byte, 0, len(s))
	for _, r := range s {
		b = append(b, byte(r))
	}
	return string(b)
}

// docID contains the shard key, so a write by id goes to one shard, and needs no query plan there.
type docID struct {
	Entity string `bson:"e"`
	Key    string `bson:"k"` // the type, and then the encoded name
}

func entityKey(kind, key string) string { return encode(kind) + sep + encode(key) }

// kindOf returns the encoded kind in a result of entityKey.
func kindOf(entity string) string {
	kind, _, _ := strings.Cut(entity, sep)
	return kind
}

func idOf(e store.EntityID, docType, name string) docID {
	return docID{Entity: entityKey(e.Kind, e.Key), Key: docType + encode(name)}
}

func headID(e store.EntityID) docID { return idOf(e, typeHead, "") }

func (id docID) entity() store.EntityID {
	kind, key, _ := strings.Cut(id.Entity, sep)
	return store.EntityID{Kind: decode(kind), Key: decode(key)}
}

// name returns the decoded Key without its type.
func (id docID) name() string { return decode(id.Key[min(1, len(id.Key)):]) }

// document is an element of the collection "records". Times are Unix microseconds, and strings are encoded.
//
// Invariant: a head has a Coverage exactly if its Version is not 0, and expires exactly if Version and Queued are 0.
type document struct {
	ID      docID  `bson:"_id"`
	Type    string `bson:"t"`
	Expires int64  `bson:"x,omitempty"`
	Needs   int64  `bson:"z,omitempty"` // the cluster version that was active at its last write
	Data    blob   `bson:"d,omitempty"` // a state, a value or a body
	Meta    blob   `bson:"a,omitempty"` // of a head, or a message's header

	// Of a head.
	Version     int64              `bson:"v,omitempty"`
	Last        int64              `bson:"l,omitempty"` // at least every version and Seq that the entity has had
	Schema      uint32             `bson:"s,omitempty"`
	Incarnation int64              `bson:"n,omitempty"` // in the ids of its rows; 0 before the first
	Queued      int                `bson:"q,omitempty"` // pending Ordered messages
	Indexes     []store.IndexEntry `bson:"i,omitempty"`
	Coverage    string             `bson:"c,omitempty"` // the kind and the names of Indexes, each followed by sep

	Entry   string       `bson:"f,omitempty"` // see entryKey
	Garbage *store.Range `bson:"g,omitempty"` // of docID.Key
	Message *message     `bson:"m,omitempty"`
}

// live reports whether d, which may be nil, exists and has not expired.
func (d *document) live(now int64) bool { return d != nil && (d.Expires == 0 || d.Expires > now) }

// rowID returns the id of a row of the head d.
func (d *document) rowID(key string) docID {
	return docID{Entity: d.ID.Entity, Key: fmt.Sprintf("%s%x:%s", typeRow, d.Incarnation, encode(key))}
}

// entryID returns the id of the document for an element of Indexes, in the head d.
func (d *document) entryID(e store.IndexEntry) docID {
	return docID{Entity: d.ID.Entity, Key: typeEntry + e.Index}
}

func (d *document) row() store.Row {
	_, key, _ := strings.Cut(d.ID.name(), ":")
	return store.Row{Key: key, Value: d.Data.Bytes}
}

func (d *document) record() store.Record {
	r := store.Record{
		Entity:  d.ID.entity(),
		Version: store.Version(d.Version),
		Schema:  d.Schema,
		State:   d.Data.Bytes,
		Meta:    d.Meta.Bytes,
	}
	for _, e := range d.Indexes {
		r.Indexes = append(r.Indexes, store.IndexEntry{Index: decode(e.Index), Value: decode(e.Value)})
	}
	return r
}

func (d *document) result() *store.Result {
	return &store.Result{Call: d.ID.name(), Value: d.Data.Bytes, Expires: timeOf(d.Expires)}
}

// entryKey sorts the entries of an index by value, and then by key.
func entryKey(kind, index string, m store.Match) string {
	// The terminator sorts before every character of the escaped value, so a value precedes those that it begins.
	const terminator = "\x00\x00"
	value := strings.ReplaceAll(m.Value, "\x00", "\x00\x01")
	return entityKey(kind, index) + sep + encode(value+terminator+m.Key)
}

// message holds the fields that only a message has. See store.Message.
type message struct {
	Class    class
	Kind     string `bson:",omitempty"` // of the target; see addKinds
	Seq      int64
	Created  int64
	Due      int64
	Next     int64 // the time of the next attempt
	Method   string
	Timer    string `bson:",omitempty"`
	Attempts int    `bson:",omitempty"`
	Crashes  int    `bson:",omitempty"`
	Code     int64  `bson:",omitempty"`
	Claimed  bool   `bson:",omitempty"`
	Error    blob   `bson:",omitempty"`
	Reply    blob   `bson:",omitempty"`
}

// class combines a message's status and role, so that one index serves each selection of them in the order of Seq.
type class int32

// The roles. Only a pending message is blocked, which implies ordered.
const (
	rolePlain class = iota
	roleTimer
	roleOrdered
	roleBlocked
	roleCount
)

func classOf(status store.Status, role class) class { return class(status)*roleCount + role }
func (c class) status() store.Status                { return store.Status(c / roleCount) }
func (c class) role() class                         { return c % roleCount }

// ordered reports whether the message is Ordered, whether or not it is blocked.
func (c class) ordered() bool { return c.role() >= roleOrdered }

// unblocked matches the classes of pending messages that are not blocked.
func unblocked() bson.M { return bson.M{"$lt": classOf(store.Pending, roleBlocked)} }

// classes matches the classes with a status, or with any if it is 0.
func classes(status store.Status, onlyTimers bool) bson.M {
	list := []class{}
	for c := classOf(store.Pending, rolePlain); c.status() <= store.Dead; c++ {
		statusMatches := status == 0 || c.status() == status
		roleMatches := !onlyTimers || c.role() == roleTimer
		if statusMatches && roleMatches {
			list = append(list, c)
		}
	}
	return bson.M{"$in": list}
}

func (d *document) message() store.Message {
	m := d.Message
	return store.Message{
		ID:          d.ID.name(),
		Target:      d.ID.entity(),
		Method:      decode(m.Method),
		Body:        d.Data.Bytes,
		Header:      d.Meta.Bytes,
		Timer:       decode(m.Timer),
		Ordered:     m.Class.ordered(),
		Blocked:     m.Class.role() == roleBlocked,
		Status:      m.Class.status(),
		Due:         timeOf(m.Due),
		Seq:         uint64(m.Seq),
		Created:     timeOf(m.Created),
		NextAttempt: timeOf(m.Next),
		Attempts:    m.Attempts,
		Progress: store.Progress{
			Claimed: m.Claimed,
			Crashes: m.Crashes,
			Code:    uint64(m.Code),
			Error:   string(m.Error.Bytes),
			Reply:   m.Reply.Bytes,
		},
	}
}

// The sizes of blobs, in bytes.
const (
	maxInline = 8 << 10
	partSize  = 1 << 20
)

// blob is a value of any size. One above maxInline is stored in parts, so that rewriting its document stays cheap.
//
// Invariant: in the database, at most one field is set.
type blob struct {
	Bytes []byte `bson:"b,omitempty"`
	Size  int    `bson:"n,omitempty"` // of the parts
}

// IsZero implements bson.Zeroer.
func (b blob) IsZero() bool { return b.len() == 0 }

func (b blob) len() int { return max(len(b.Bytes), b.Size) }

// blobs returns the blobs of d. Their positions are in the ids of their parts.
func (d *document) blobs() []*blob {
	if d.Message != nil {
		return []*blob{&d.Data, &d.Meta, &d.Message.Error, &d.Message.Reply}
	}
	return []*blob{&d.Data, &d.Meta}
}

// parts returns the ids of the parts of one of d's blobs, or of all if only is nil.
func (d *document) parts(only *blob) (ids []docID) {
	for i, b := range d.blobs() {
		if only != nil && b != only {
			continue
		}
		size := min(b.Size, store.MaxTxnSize) // A damaged Size must not exhaust the memory.
		for n := 0; n*partSize < size; n++ {
			key := fmt.Sprintf("%s%d:%d:%s", typePart, i, n, d.ID.Key)
			ids = append(ids, docID{Entity: d.ID.Entity, Key: key})
		}
	}
	return ids
}
