package jsonpack

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// ToJSON converts the one msgpack value in b to compact JSON. b may be untrusted. It fails if b is
// invalid, or if an array or map used as a map key contains another such key.
func ToJSON(b []byte) (json.RawMessage, error) { return toJSON(b, false) }

func toJSON(b []byte, exact bool) ([]byte, error) {
	if err := wire.Scan(b, wire.MaxBodyDepth); err != nil {
		return nil, cmp.Or(rpc.Decode(b, new(msgpack.RawMessage)), err) // it words the error
	}
	r := reader{dec: msgpack.GetDecoder(), exact: exact}
	defer msgpack.PutDecoder(r.dec)
	r.dec.Reset(bytes.NewReader(b))
	text, err := r.value(make([]byte, 0, len(b)+16))
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	return text, nil
}

// reader converts msgpack values to JSON. ToJSON has already validated depth and lengths.
type reader struct {
	dec   *msgpack.Decoder
	exact bool
	inKey bool // reading a map key that is itself a map or array
}

func (r *reader) value(dst []byte) ([]byte, error) {
	code, err := r.dec.PeekCode()
	if err != nil {
		return dst, err
	}
	switch {
	case msgpcode.IsFixedArray(code), code == msgpcode.Array16, code == msgpcode.Array32:
		return r.array(dst)
	case msgpcode.IsFixedMap(code), code == msgpcode.Map16, code == msgpcode.Map32:
		return r.object(dst)
	case r.exact:
		packed, err := r.dec.DecodeRaw()
		if err != nil {
			return dst, err
		}
		return append(dst, exactScalar(packed)...), nil
	case msgpcode.IsString(code):
		s, err := r.dec.DecodeString()
		return appendString(dst, s), err
	case msgpcode.IsBin(code):
		b, err := r.dec.DecodeBytes()
		return appendBase64(dst, b), err
	case msgpcode.IsExt(code):
		return r.extension(dst)
	}
	return r.scalar(dst, code)
}

func (r *reader) scalar(dst []byte, code byte) ([]byte, error) {
	switch code {
	case msgpcode.Nil:
		return append(dst, "null"...), r.dec.DecodeNil()
	case msgpcode.True, msgpcode.False:
		b, err := r.dec.DecodeBool()
		return strconv.AppendBool(dst, b), err
	case msgpcode.Float:
		f, err := r.dec.DecodeFloat32()
		return appendFloat(dst, float64(f), 32), err
	case msgpcode.Double:
		f, err := r.dec.DecodeFloat64()
		return appendFloat(dst, f, 64), err
	case msgpcode.Uint8, msgpcode.Uint16, msgpcode.Uint32, msgpcode.Uint64:
		n, err := r.dec.DecodeUint64()
		return strconv.AppendUint(dst, n, 10), err
	}
	n, err := r.dec.DecodeInt64()
	return strconv.AppendInt(dst, n, 10), err
}

func (r *reader) array(dst []byte) ([]byte, error) {
	n, err := r.dec.DecodeArrayLen()
	if err != nil {
		return dst, err
	}
	dst = append(dst, '[')
	for i := range n {
		if i > 0 {
			dst = append(dst, ',')
		}
		if dst, err = r.value(dst); err != nil {
			return dst, err
		}
	}
	return append(dst, ']'), nil
}

func (r *reader) object(dst []byte) ([]byte, error) {
	n, err := r.dec.DecodeMapLen()
	if err != nil {
		return dst, err
	}
	if r.exact {
		return r.exactObject(dst, n)
	}
	dst = append(dst, '{')
	for i := range n {
		if i > 0 {
			dst = append(dst, ',')
		}
		key, err := r.key()
		if err != nil {
			return dst, err
		}
		dst = append(append(dst, key...), ':')
		if dst, err = r.value(dst); err != nil {
			return dst, err
		}
	}
	return append(dst, '}'), nil
}

// errNestedKeys rejects a composite map key that contains another composite key. Each level would
// be quoted again, so the output would grow exponentially.
var errNestedKeys = errors.New("a map has a key with such keys that JSON has no room for it")

// key reads a map key as a JSON string. A key of another type is converted to JSON and quoted.
func (r *reader) key() ([]byte, error) {
	code, err := r.dec.PeekCode()
	if err != nil {
		return nil, err
	}
	if msgpcode.IsFixedArray(code) || msgpcode.IsFixedMap(code) || code >= msgpcode.Array16 && code <= msgpcode.Map32 {
		if r.inKey {
			return nil, errNestedKeys
		}
		r.inKey = true
		defer func() { r.inKey = false }()
	}
	key, err := r.value(nil)
	if err != nil || key[0] == '"' {
		return key, err
	}
	return appendString(nil, string(key)), nil
}

// extension reads an extension value: a msgpack timestamp or an application-defined type.
func (r *reader) extension(dst []byte) ([]byte, error) {
	kind, size, err := r.dec.DecodeExtHeader()
	if err != nil {
		return dst, err
	}
	data := make([]byte, size)
	if err := r.dec.ReadFull(data); err != nil {
		return dst, err
	}
	t, ok, err := timestamp(kind, data)
	if err != nil {
		return dst, err
	}
	if ok {
		return appendString(dst, t.UTC().Format(time.RFC3339Nano)), nil
	}
	dst = fmt.Appendf(dst, `{"ext":%d,"data":`, kind)
	return append(appendBase64(dst, data), '}'), nil
}

const timestampExt = -1

// timestamp decodes the three formats of a timestamp. It returns false for anything else, and for
// years that RFC 3339 cannot express. The error is for nanoseconds that msgpack forbids.
func timestamp(kind int8, data []byte) (time.Time, bool, error) {
	var sec int64
	var nsec uint32
	switch {
	case kind != timestampExt:
		return time.Time{}, false, nil
	case len(data) == 4:
		sec = int64(binary.BigEndian.Uint32(data))
	case len(data) == 8:
		both := binary.BigEndian.Uint64(data)
		nsec = uint32(both >> 34)
		sec = int64(both & (1<<34 - 1))
	case len(data) == 12:
		nsec = binary.BigEndian.Uint32(data)
		sec = int64(binary.BigEndian.Uint64(data[4:]))
	default:
		return time.Time{}, false, nil
	}
	if nsec >= 1e9 {
		return time.Time{}, false, fmt.Errorf("a timestamp with %d nanoseconds; want at most 999999999", nsec)
	}
	const first, last = -62167219200, 253402300799 // the years 0 to 9999
	if sec < first || sec > last {
		return time.Time{}, false, nil
	}
	return time.Unix(sec, int64(nsec)), true, nil
}

// appendString appends s as JSON. Invalid UTF-8 becomes U+FFFD.
func appendString(dst []byte, s string) []byte {
	if isPlain(s) {
		return append(append(append(dst, '"'), s...), '"')
	}
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(s); err != nil {
		return append(dst, `""`...) // strings always encode
	}
	return append(dst, bytes.TrimSuffix(buf.Bytes(), []byte("\n"))...)
}

// isPlain reports whether s needs no escaping in JSON.
func isPlain(s string) bool {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return false
		}
	}
	return true
}

func appendBase64(dst, b []byte) []byte {
	dst = append(dst, '"')
	dst = base64.StdEncoding.AppendEncode(dst, b)
	return append(dst, '"')
}

// appendFloat appends a float with a point or an exponent, so that it reads back as a float. NaN
// and the infinities become strings.
func appendFloat(dst []byte, f float64, bits int) []byte {
	switch {
	case math.IsNaN(f), math.IsInf(f, 0):
		return strconv.AppendQuote(dst, strconv.FormatFloat(f, 'g', -1, bits))
	case f != 0 && (math.Abs(f) < 1e-6 || math.Abs(f) >= 1e21):
		return strconv.AppendFloat(dst, f, 'e', -1, bits)
	}
	start := len(dst)
	dst = strconv.AppendFloat(dst, f, 'f', -1, bits)
	if !bytes.ContainsRune(dst[start:], '.') {
		dst = append(dst, ".0"...)
	}
	return dst
}
