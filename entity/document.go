package entity

import (
	"encoding/binary"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/rpc"
)

// document is the state of an app's entity, in its encoded form: a MessagePack extension value that
// holds the schema version (4 bytes) and the app's JSON text. Go kinds cannot mistake it for their
// state. Its bytes are immutable.
type document []byte

const (
	ext32          = 0xc9 // the MessagePack code; a length of 4 bytes and a type follow
	documentType   = 'J'
	documentHeader = 10 // bytes before the JSON text
)

func newDocument(json []byte, schema uint32) *document {
	b := binary.BigEndian.AppendUint32(append(make([]byte, 0, documentHeader+len(json)), ext32), uint32(4+len(json)))
	return new(document(append(binary.BigEndian.AppendUint32(append(b, documentType), schema), json...)))
}

func isDocument(state []byte) bool {
	return len(state) > documentHeader && state[0] == ext32 && state[5] == documentType
}

func (d document) json() []byte   { return d[documentHeader:] }
func (d document) schema() uint32 { return binary.BigEndian.Uint32(d[6:]) }

// decodeDocument converts an encoded state into a document. A state that a Go kind of the same name
// has written becomes JSON.
func decodeDocument(schema uint32, state []byte) (*document, error) {
	if isDocument(state) {
		return new(document(state)), nil
	}
	json, err := jsonpack.ToJSON(state)
	if err != nil {
		return nil, err
	}
	return newDocument(json, schema), nil
}

// encodeState returns the deterministic encoding of a state. It may use buf, which must be empty.
func encodeState(buf []byte, state any) ([]byte, error) {
	if d, ok := state.(*document); ok {
		return *d, nil
	}
	return rpc.Encode(buf, state)
}

// schemaOf returns the schema version of a decoded state.
func (k *kind) schemaOf(state any) uint32 {
	if d, ok := state.(*document); ok {
		return d.schema()
	}
	return k.schema
}
