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
	"unsafe"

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
	r := reader{rest: b, exact: exact}
	text, err := r.value(make([]byte, 0, len(b)+len(b)/2+16))
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	return text, nil
}

// reader converts msgpack values to JSON. ToJSON has already validated depth and lengths.
type reader struct {
	rest  []byte
	exact bool
	inKey bool // reading a map key that is itself a map or array
}

func isArray(code byte) bool {
	return msgpcode.IsFixedArray(code) || code == msgpcode.Array16 || code == msgpcode.Array32
}

func isMap(code byte) bool {
	return msgpcode.IsFixedMap(code) || code == msgpcode.Map16 || code == msgpcode.Map32
}

func (r *reader) value(dst []byte) ([]byte, error) {
	size, children, _ := wire.ScanHead(r.rest)
	head := r.rest[:size] // for a scalar, its whole encoding
	r.rest = r.rest[size:]
	switch code := head[0]; {
	case isArray(code):
		return r.array(dst, children)
	case isMap(code) && r.exact:
		return r.exactObject(dst, children/2)
	case isMap(code):
		return r.object(dst, children/2)
	case r.exact:
		return append(dst, exactScalar(head)...), nil
	}
	return appendScalar(dst, head[0], head[1:])
}

// appendScalar converts a value that is neither an array nor a map. b has the bytes after its code.
func appendScalar(dst []byte, code byte, b []byte) ([]byte, error) {
	switch {
	case msgpcode.IsFixedString(code):
		return appendString(dst, asString(b)), nil
	case msgpcode.IsFixedNum(code):
		return strconv.AppendInt(dst, int64(int8(code)), 10), nil
	case msgpcode.IsString(code):
		return appendString(dst, asString(b[1<<(code-msgpcode.Str8):])), nil
	case code >= msgpcode.Uint8 && code <= msgpcode.Uint64:
		return strconv.AppendUint(dst, bigEndian(b), 10), nil
	case code >= msgpcode.Int8 && code <= msgpcode.Int64:
		unusedBits := 64 - 8*len(b)
		return strconv.AppendInt(dst, int64(bigEndian(b)<<unusedBits)>>unusedBits, 10), nil
	case code == msgpcode.Double:
		return appendFloat(dst, math.Float64frombits(bigEndian(b)), 64), nil
	case code == msgpcode.Float:
		return appendFloat(dst, float64(math.Float32frombits(uint32(bigEndian(b)))), 32), nil
	case code == msgpcode.True, code == msgpcode.False:
		return strconv.AppendBool(dst, code == msgpcode.True), nil
	case code == msgpcode.Nil:
		return append(dst, "null"...), nil
	case msgpcode.IsBin(code):
		return appendBase64(dst, b[1<<(code-msgpcode.Bin8):]), nil
	case !msgpcode.IsFixedExt(code):
		b = b[1<<(code-msgpcode.Ext8):]
	}
	return appendExtension(dst, int8(b[0]), b[1:])
}

func bigEndian(b []byte) (n uint64) {
	for _, digit := range b {
		n = n<<8 | uint64(digit)
	}
	return n
}

// asString returns a string that shares the memory of b, which must not change while the string is in use.
func asString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

func (r *reader) array(dst []byte, n int) (_ []byte, err error) {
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

func (r *reader) object(dst []byte, n int) (_ []byte, err error) {
	dst = append(dst, '{')
	for i := range n {
		if i > 0 {
			dst = append(dst, ',')
		}
		if dst, err = r.key(dst); err != nil {
			return dst, err
		}
		if dst, err = r.value(append(dst, ':')); err != nil {
			return dst, err
		}
	}
	return append(dst, '}'), nil
}

// errNestedKeys rejects a composite map key that contains another composite key. Each level would
// be quoted again, so the output would grow exponentially.
var errNestedKeys = errors.New("a map has a key with such keys that JSON has no room for it")

// key appends a map key as a JSON string. A key of another type is converted to JSON and quoted.
func (r *reader) key(dst []byte) (_ []byte, err error) {
	code := r.rest[0]
	if msgpcode.IsFixedString(code) { // Half of all values are such names.
		name := r.rest[1 : 1+code&msgpcode.FixedStrMask]
		r.rest = r.rest[1+len(name):]
		return appendString(dst, asString(name)), nil
	}
	if isArray(code) || isMap(code) {
		if r.inKey {
			return nil, errNestedKeys
		}
		r.inKey = true
		defer func() { r.inKey = false }()
	}
	start := len(dst)
	if dst, err = r.value(dst); err != nil || dst[start] == '"' {
		return dst, err
	}
	return appendString(dst[:start], string(dst[start:])), nil
}

// appendExtension converts an extension value: a msgpack timestamp or an application-defined type.
func appendExtension(dst []byte, kind int8, data []byte) ([]byte, error) {
	t, ok, err := timestamp(kind, data)
	if err != nil {
		return dst, err
	}
	if ok {
		return append(t.UTC().AppendFormat(append(dst, '"'), time.RFC3339Nano), '"'), nil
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
		if !plainBytes[s[i]] {
			return false
		}
	}
	return true
}

var plainBytes = func() (table [256]bool) {
	for c := ' '; c <= '~'; c++ {
		table[c] = c != '"' && c != '\\'
	}
	return table
}()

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
