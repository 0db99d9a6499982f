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

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Collection describes a map or a list.
//
// Invariant: a list has exactly the rows from First up to Next, and none of them changes once it is committed.
type Collection struct {
	Name        string
	List        bool
	First, Next int64 // 0 in a map
	id          uint64
}

const (
	mapTag, listTag = 'm', 'l'
	prefixSize      = 1 + 8
	afterText       = "\xff" // follows all UTF-8 texts and all indexes
)

func tagOf(list bool) byte {
	if list {
		return listTag
	}
	return mapTag
}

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

func (c Collection) between(from, to int64) store.Range {
	return store.Range{From: listKey(c.prefix(), from), To: listKey(c.prefix(), to)}
}

func listKey(prefix string, index int64) string {
	return string(binary.BigEndian.AppendUint64([]byte(prefix), uint64(index)))
}

func isListKey(key string) bool { return len(key) == prefixSize+8 && key[0] == listTag }

func indexOf(key string) int64 { return int64(binary.BigEndian.Uint64([]byte(key[prefixSize:]))) }

// successor returns the lowest key after this one that a row can have.
func successor(key string) string {
	if isListKey(key) {
		return listKey(key[:prefixSize], indexOf(key)+1)
	}
	return key + "\x00"
}

// Directory lists the collections of an entity. It is immutable, and nil if there are none.
type Directory struct {
	collections []Collection
	damaged     []byte // a stored form that cannot be parsed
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

func (d *Directory) check() error {
	if d != nil && d.damaged != nil {
		return rpc.Errorf(rpc.Internal, "the stored directory of the entity's collections is damaged; restore a backup, or delete the entity")
	}
	return nil
}

// entrySize is the size of an encoded collection without its name: the tag, the id, First, Next and the
// name's length.
const entrySize = prefixSize + 8 + 8 + 1

// Append appends the stored form of the directory.
func (d *Directory) Append(b []byte) []byte {
	if d != nil {
		b = append(b, d.damaged...)
	}
	for _, c := range d.All() {
		b = binary.BigEndian.AppendUint64(append(b, c.prefix()...), uint64(c.First))
		b = binary.BigEndian.AppendUint64(b, uint64(c.Next))
		b = append(append(b, byte(len(c.Name))), c.Name...)
	}
	return b
}

// ParseDirectory reverses Append. A damaged directory fails only the operations on rows, so that its entity can
// still be inspected and deleted.
func ParseDirectory(stored []byte) *Directory {
	var collections []Collection
	for b, number := stored, binary.BigEndian.Uint64; len(b) > 0; {
		if len(b) < entrySize || len(b) < entrySize+int(b[entrySize-1]) {
			return &Directory{damaged: stored}
		}
		name := b[entrySize:][:b[entrySize-1]]
		c := Collection{Name: string(name), List: b[0] == listTag, id: number(b[1:]), First: int64(number(b[9:])), Next: int64(number(b[17:]))}
		if b[0] != tagOf(c.List) || c.First < 0 || c.Next < c.First {
			return &Directory{damaged: stored}
		}
		collections, b = append(collections, c), b[entrySize+len(name):]
	}
	return newDirectory(collections)
}
