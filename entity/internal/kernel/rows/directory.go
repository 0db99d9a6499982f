// Package rows implements the collections of an entity, its maps and lists, on one ordered set of rows. It
// does no I/O.
//
// A Directory, which is stored beside the state, gives each collection a random id. A row's key is a tag, that
// id, and the map's key or the list's index. So clear and trim only change the directory, and nothing reads
// the rows that they leave behind.
//
// A run's Txn lays its writes over a Source: a Table in memory, or for a durable entity the Layers of the
// uncommitted transactions, the Cache and the store.
package rows

import (
	"encoding/binary"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// Collection describes a map or a list.
//
// Invariant: a list has exactly the rows from First up to Next, and none of them changes once it is committed.
type Collection struct {
	Name string
	List bool
	// First is the lowest index of a list. It is 0 in a map.
	First int64
	// Next is the index of the next row that is pushed to a list. It is 0 in a map.
	Next int64
	// id is random, so a collection that is cleared and written again does not find its earlier rows.
	id uint64
}

// A row's key is the prefix of its collection, which is a tag and the id, followed by the map's key or the list's
// index. Numbers are big-endian, so that keys sort by index. Sizes are in bytes.
const (
	mapTag  = 'm'
	listTag = 'l'

	tagSize    = 1
	idSize     = 8
	prefixSize = tagSize + idSize
	indexSize  = 8

	// afterText sorts after all UTF-8 texts and all indexes.
	afterText = "\xff"
)

func tagOf(list bool) byte {
	if list {
		return listTag
	}
	return mapTag
}

// prefix returns the beginning of the keys of all rows of the collection.
func (c Collection) prefix() string {
	return string(binary.BigEndian.AppendUint64([]byte{tagOf(c.List)}, c.id))
}

// keys returns the range of all rows that the collection has.
func (c Collection) keys() store.Range {
	if c.List {
		return c.between(c.First, c.Next)
	}
	return store.Range{From: c.prefix(), To: c.prefix() + afterText}
}

// between returns the range of a list's rows with the indexes from from up to, but not including, to.
func (c Collection) between(from, to int64) store.Range {
	return store.Range{From: listKey(c.prefix(), from), To: listKey(c.prefix(), to)}
}

func listKey(prefix string, index int64) string {
	return string(binary.BigEndian.AppendUint64([]byte(prefix), uint64(index)))
}

func isListKey(key string) bool { return len(key) == prefixSize+indexSize && key[0] == listTag }

func indexOf(key string) int64 { return int64(binary.BigEndian.Uint64([]byte(key[prefixSize:]))) }

// successor returns the lowest key after this one that a row can have.
func successor(key string) string {
	if isListKey(key) {
		return listKey(key[:prefixSize], indexOf(key)+1)
	}
	return key + "\x00"
}

// rangeOf returns the range that has this key, and no other that a row can have.
func rangeOf(key string) store.Range { return store.Range{From: key, To: successor(key)} }

// Directory lists the collections of an entity. It is immutable, and nil if there are none.
type Directory struct {
	// collections are sorted by name.
	collections []Collection
	// damaged is the stored form if that cannot be parsed. There are no collections then.
	damaged []byte
}

func newDirectory(collections []Collection) *Directory {
	if len(collections) == 0 {
		return nil
	}
	return &Directory{collections: collections}
}

// All returns the collections, sorted by name. Do not modify them.
func (d *Directory) All() []Collection {
	if d == nil {
		return nil
	}
	return d.collections
}

// check fails if the directory is damaged.
func (d *Directory) check() error {
	if d != nil && d.damaged != nil {
		return rpc.Errorf(rpc.Internal,
			"the stored directory of the entity's collections is damaged; restore a backup, or delete the entity")
	}
	return nil
}

// The stored form of a directory is one entry per collection. These are the offsets of an entry's fields, in bytes.
const (
	tagOffset        = 0
	idOffset         = tagOffset + tagSize
	firstOffset      = idOffset + idSize
	nextOffset       = firstOffset + indexSize
	nameLengthOffset = nextOffset + indexSize
	nameOffset       = nameLengthOffset + 1
)

// Append appends the stored form of the directory.
func (d *Directory) Append(b []byte) []byte {
	if d != nil {
		b = append(b, d.damaged...)
	}
	for _, c := range d.All() {
		b = append(b, c.prefix()...)
		b = binary.BigEndian.AppendUint64(b, uint64(c.First))
		b = binary.BigEndian.AppendUint64(b, uint64(c.Next))
		b = append(b, byte(len(c.Name)))
		b = append(b, c.Name...)
	}
	return b
}

// ParseDirectory reverses Append. A damaged directory fails only the operations on rows, so that its entity can
// still be inspected and deleted.
func ParseDirectory(stored []byte) *Directory {
	var collections []Collection
	for rest := stored; len(rest) > 0; {
		c, ok := parseEntry(rest)
		if !ok {
			return &Directory{damaged: stored}
		}
		collections = append(collections, c)
		rest = rest[nameOffset+len(c.Name):]
	}
	return newDirectory(collections)
}

// parseEntry parses the entry at the beginning of b. ok is false if it is truncated or invalid.
func parseEntry(b []byte) (c Collection, ok bool) {
	if len(b) < nameOffset {
		return Collection{}, false
	}
	end := nameOffset + int(b[nameLengthOffset])
	if len(b) < end {
		return Collection{}, false
	}

	tag := b[tagOffset]
	c = Collection{
		Name:  string(b[nameOffset:end]),
		List:  tag == listTag,
		First: int64(binary.BigEndian.Uint64(b[firstOffset:])),
		Next:  int64(binary.BigEndian.Uint64(b[nextOffset:])),
		id:    binary.BigEndian.Uint64(b[idOffset:]),
	}
	knownTag := tag == mapTag || tag == listTag
	validIndexes := 0 <= c.First && c.First <= c.Next
	return c, knownTag && validIndexes
}
