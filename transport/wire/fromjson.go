package wire

import "encoding/binary"

// The messages of a stream have no metadata, and one WebSocket can carry both JSON and MessagePack. So in a stream that was opened
// with Meta.FromJSON, a message from JSON starts with the 32-bit header of a map, an array or a string. Every decoder accepts that
// form. Other values read the same in both formats, and need no mark.
const (
	str32   = 0xdb
	array32 = 0xdd
	map32   = 0xdf
)

// MarkFromJSON returns the form of a stream's message that says that it was converted from JSON. message is one valid value, or is empty.
func MarkFromJSON(message []byte) []byte {
	if len(message) == 0 {
		return message
	}
	widen := func(code byte, length, headerBytes int) []byte {
		marked := append(make([]byte, 0, len(message)+4), code)
		return append(binary.BigEndian.AppendUint32(marked, uint32(length)), message[headerBytes:]...)
	}
	switch code := message[0]; {
	case code&0xf0 == 0x80: // fixmap
		return widen(map32, int(code&0x0f), 1)
	case code == 0xde: // map 16
		return widen(map32, int(binary.BigEndian.Uint16(message[1:])), 3)
	case code&0xf0 == 0x90: // fixarray
		return widen(array32, int(code&0x0f), 1)
	case code == 0xdc: // array 16
		return widen(array32, int(binary.BigEndian.Uint16(message[1:])), 3)
	case code&0xe0 == 0xa0: // fixstr
		return widen(str32, len(message)-1, 1)
	case code == 0xd9: // str 8
		return widen(str32, len(message)-2, 2)
	case code == 0xda: // str 16
		return widen(str32, len(message)-3, 3)
	}
	return message
}

// IsMarkedFromJSON reports whether a message has the mark of MarkFromJSON.
func IsMarkedFromJSON(message []byte) bool {
	return len(message) > 0 && (message[0] == map32 || message[0] == array32 || message[0] == str32)
}
