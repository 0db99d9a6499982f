package appproto

import "encoding/binary"

const (
	ext32          = 0xc9 // the MessagePack code; a length of 4 bytes and a type follow
	documentType   = 'J'
	documentHeader = 10 // bytes before the JSON text
)

// NewDocument returns the stored form of an app's state: a MessagePack extension value with the schema
// version (4 bytes) and the JSON text. Go kinds cannot mistake it for their state.
func NewDocument(json []byte, schema uint32) []byte {
	b := binary.BigEndian.AppendUint32(append(make([]byte, 0, documentHeader+len(json)), ext32), uint32(4+len(json)))
	return append(binary.BigEndian.AppendUint32(append(b, documentType), schema), json...)
}

// CutDocument returns the JSON text of a document. It returns any other state unchanged, with false.
func CutDocument(state []byte) (json []byte, ok bool) {
	if len(state) > documentHeader && state[0] == ext32 && state[5] == documentType {
		return state[documentHeader:], true
	}
	return state, false
}
