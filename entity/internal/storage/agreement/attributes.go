package agreement

import (
	"encoding/binary"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/membership/member"
)

// Attributes say where a member keeps state. A member publishes a value only once it serves by it. Its durable kinds are
// its member.Info.Deduplicated.
type Attributes struct {
	Store   uint64 // the id of its store, or 0
	Version int    // the cluster version of that store
	Usable  bool   // it can use that store now
	Slow    bool   // it is Usable, but the store has answered it slowly or not at all in the last seconds

	objectsToStore bool            // others have announced another store
	inMemory       member.Services // its in-memory kinds
	objections     member.Services // the kinds that it does not serve, because others have announced another class
}

// The encoding is a byte of flags, the store's id, a byte with its version, the mask of inMemory among the member's services, and the objections.
const (
	versionOffset = clusterversion.AttributeOffset
	headerBytes   = versionOffset + 1
)

const (
	usableFlag = 1 << iota
	slowFlag
	objectsFlag
)

// Of returns the attributes of a member. They are zero if it has announced none.
func Of(m member.Info) Attributes {
	text := m.Attributes
	maskEnd := headerBytes + m.Services.MaskLen()
	if len(text) < maskEnd {
		return Attributes{}
	}
	return Attributes{
		Store:          binary.BigEndian.Uint64([]byte(text[1:versionOffset])),
		Version:        int(text[versionOffset]),
		Usable:         text[0]&usableFlag != 0,
		Slow:           text[0]&slowFlag != 0,
		objectsToStore: text[0]&objectsFlag != 0,
		inMemory:       m.Services.Select(text[headerBytes:maskEnd]),
		objections:     member.Services(text[maskEnd:]),
	}
}

// CanUseStore reports what a member has announced.
func CanUseStore(m member.Info) bool { return Of(m).Usable }

// encode is the inverse of Of, for a member that announces the given services.
func (a Attributes) encode(services member.Services) string {
	if a == (Attributes{}) {
		return ""
	}
	var flags byte
	if a.Usable {
		flags |= usableFlag
	}
	if a.Slow {
		flags |= slowFlag
	}
	if a.objectsToStore {
		flags |= objectsFlag
	}
	header := binary.BigEndian.AppendUint64([]byte{flags}, a.Store)
	return string(append(header, byte(a.Version))) + services.Mask(a.inMemory) + string(a.objections)
}
