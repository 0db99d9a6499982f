package loss

import "encoding/binary"

// Message is a probe or its answer. It travels as a user message of memberlist.
type Message struct {
	Type   Type
	Period uint32 // of the member that probes
	Index  uint8  // of the probe in that period
	Report Report // in an Answer
	// Members is how many live members the sender of an Answer sees, including itself. No receiver uses it, but the layout is fixed.
	Members uint32
	From    string // the sender's name
}

// Type is the first byte of a Message.
type Type uint8

// The types.
const (
	Probe Type = iota + 1
	ProbeForReport
	Answer
)

// Report describes a peer's links to members other than the one that asks.
type Report uint8

// The reports.
const (
	NoReport Report = iota
	CleanLinks
	LossyLinks
)

const headerBytes = 11

// Encode returns the fields in their order. Numbers are big-endian, and From takes the rest.
func (m Message) Encode() []byte {
	b := binary.BigEndian.AppendUint32([]byte{byte(m.Type)}, m.Period)
	b = append(b, m.Index, byte(m.Report))
	b = binary.BigEndian.AppendUint32(b, m.Members)
	return append(b, m.From...)
}

// Decode returns false unless b is a valid Message. It does not retain b.
func Decode(b []byte) (m Message, ok bool) {
	if len(b) <= headerBytes {
		return Message{}, false
	}
	m = Message{
		Type:    Type(b[0]),
		Period:  binary.BigEndian.Uint32(b[1:]),
		Index:   b[5],
		Report:  Report(b[6]),
		Members: binary.BigEndian.Uint32(b[7:]),
		From:    string(b[headerBytes:]),
	}
	return m, m.Type >= Probe && m.Type <= Answer && m.Index < probesPerPeriod && m.Report <= LossyLinks
}
