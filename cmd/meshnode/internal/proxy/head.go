package proxy

import (
	"bytes"
	"net/http"
	"strings"
)

// verdict is what a parser says of the bytes that it was given.
type verdict uint8

const (
	needsMore verdict = iota // the head is not complete
	isPlain                  // it is understood
	isUpgrade                // it is a plain request but for the protocol that it asks for
	isOther                  // net/http has to look at it
)

// maxHead is the longest head that is looked at here, in bytes. Longer ones are for net/http.
const maxHead = 8 << 10

// field is one field of a head. Both slices point into the head.
type field struct{ name, value []byte }

// message is the head of a plain request or response.
//
// Invariant: it is plain only if there is no doubt where the message ends, so that two programs can
// never divide the same bytes differently. Everything unusual is left to net/http.
type message struct {
	start  []byte  // the first line
	fields []field // those that are passed on
	host   []byte  // of a request
	wants  bool    // a request asks for another protocol
	proto  []byte  // which one
	length int64   // of the body; -1: not given
	chunks bool    // the body is chunked; only of a response
	last   bool    // the connection ends after this message
	size   int     // bytes of the head, with the empty line
}

// parse reads the head at the beginning of b. Its slices point into b.
func (m *message) parse(b []byte, request bool) verdict {
	end := bytes.Index(b, []byte("\r\n\r\n"))
	if end < 0 {
		if at := bytes.IndexByte(b, '\n'); len(b) > maxHead || at == 0 || at > 0 && b[at-1] != '\r' {
			return isOther
		}
		return needsMore
	}
	*m = message{fields: m.fields[:0], length: -1, size: end + 4}
	rest := b[:end+2]
	m.start, rest = cutLine(rest)
	for len(rest) > 0 {
		var line []byte
		line, rest = cutLine(rest)
		at := bytes.IndexByte(line, ':')
		if at <= 0 || !allOf(line[:at], tokenBytes) {
			return isOther
		}
		value := bytes.Trim(line[at+1:], " \t")
		if !allOf(value, valueBytes) || !m.take(line[:at], value, request) {
			return isOther
		}
	}
	if request && (m.host == nil || !isRequestLine(m.start)) || !request && !isStatusLine(m.start) {
		return isOther
	}
	switch {
	case !m.wants && m.proto == nil:
		return isPlain
	case m.wants && m.proto != nil && m.length <= 0 && bytes.HasPrefix(m.start, []byte("GET ")):
		return isUpgrade
	}
	return isOther
}

// value returns the value of a field, or nil if there is none. name is in lower case.
func (m *message) value(name string) []byte {
	for _, f := range m.fields {
		if isFold(f.name, name) {
			return f.value
		}
	}
	return nil
}

// request returns the method and the target in the first line of a request.
func (m *message) request() (method, target string) {
	method, rest, _ := strings.Cut(string(m.start), " ")
	target, _, _ = strings.Cut(rest, " ")
	return method, target
}

// cutLine returns the first line without its end, and what follows. A line ends with CR LF.
func cutLine(b []byte) (line, rest []byte) {
	at := bytes.Index(b, []byte("\r\n"))
	return b[:at], b[at+2:]
}

// kind is what a field of a head is for.
type kind uint8

const (
	passed kind = iota // to the program or the client
	hostField
	lengthField
	encodingField
	connectionField
	upgradeField
	unusual // the message is not plain
	dropped // belongs to one connection, or is what clients say of other proxies
)

// kindsBy has the kinds of names by the length of the name. All others are passed.
var kindsBy = func() (by [24][]struct {
	name string
	kind kind
},
) {
	for of, names := range map[kind]string{
		hostField: "host", lengthField: "content-length", encodingField: "transfer-encoding", connectionField: "connection", upgradeField: "upgrade",
		unusual: "expect trailer te",
		dropped: "keep-alive proxy-connection proxy-authenticate proxy-authorization forwarded x-forwarded-for x-forwarded-host x-forwarded-proto",
	} {
		for _, name := range strings.Fields(names) {
			by[len(name)] = append(by[len(name)], struct {
				name string
				kind kind
			}{name, of})
		}
	}
	return by
}()

func kindOf(name []byte) kind {
	if len(name) >= 5 && isFold(name[:5], "mesh-") {
		return dropped
	}
	if len(name) < len(kindsBy) {
		for _, one := range kindsBy[len(name)] {
			if isFold(name, one.name) {
				return one.kind
			}
		}
	}
	return passed
}

// isFold reports whether b is text but for the case of letters. text is in lower case.
func isFold(b []byte, text string) bool {
	if len(b) != len(text) {
		return false
	}
	for i, c := range b {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		if c != text[i] {
			return false
		}
	}
	return true
}

// take notes one field. It returns false if the message is not plain.
func (m *message) take(name, value []byte, request bool) bool {
	switch kindOf(name) {
	case hostField:
		if !request || m.host != nil || !allOf(value, hostBytes) || len(value) == 0 {
			return false
		}
		m.host = value
	case lengthField:
		n, ok := decimal(value)
		if !ok || m.length >= 0 || m.chunks {
			return false
		}
		m.length = n
	case encodingField:
		if request || m.chunks || m.length >= 0 || !isFold(value, "chunked") {
			return false
		}
		m.chunks = true
	case connectionField:
		m.last = isFold(value, "close")
		m.wants = m.wants || request && (isFold(value, "upgrade") || isFold(value, "keep-alive, upgrade"))
		if !m.last && !m.wants && !isFold(value, "keep-alive") {
			return false
		}
	case upgradeField:
		if !request || m.proto != nil || len(value) == 0 || !allOf(value, tokenBytes) {
			return false
		}
		m.proto = value
	case unusual:
		return false
	case passed:
		m.fields = append(m.fields, field{name, value})
	}
	return true
}

// decimal returns the number that b is, of up to 18 digits.
func decimal(b []byte) (n int64, ok bool) {
	if len(b) == 0 || len(b) > 18 {
		return 0, false
	}
	for _, c := range b {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = 10*n + int64(c-'0')
	}
	return n, true
}

// isRequestLine reports whether a line is "METHOD /path HTTP/1.1" with a usual method.
func isRequestLine(line []byte) bool {
	method, rest, _ := bytes.Cut(line, []byte(" "))
	target, proto, _ := bytes.Cut(rest, []byte(" "))
	switch string(method) {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions:
	default:
		return false
	}
	return len(target) > 0 && target[0] == '/' && allOf(target, targetBytes) && string(proto) == "HTTP/1.1"
}

// isStatusLine reports whether a line is "HTTP/1.1 200 text".
func isStatusLine(line []byte) bool {
	const version = "HTTP/1.1 "
	if len(line) < len(version)+3 || string(line[:len(version)]) != version || !allOf(line, valueBytes) {
		return false
	}
	code, ok := decimal(line[len(version) : len(version)+3])
	return ok && code >= 200 && (len(line) == len(version)+3 || line[len(version)+3] == ' ')
}

// The bytes that may stand in parts of a head.
var (
	tokenBytes  = bytesOf("!#$%&'*+-.^_`|~0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ")
	hostBytes   = bytesOf("-._:[]0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ")
	targetBytes = between('!', '~', "#\"<>\\^`{|}")
	valueBytes  = between(' ', '~', "")
)

type byteSet [256]bool

func bytesOf(text string) *byteSet {
	set := new(byteSet)
	for i := range len(text) {
		set[text[i]] = true
	}
	return set
}

// between returns the bytes from first to last, without some.
func between(first, last byte, without string) *byteSet {
	set := new(byteSet)
	for c := int(first); c <= int(last); c++ {
		set[c] = strings.IndexByte(without, byte(c)) < 0
	}
	return set
}

func allOf(b []byte, set *byteSet) bool {
	for _, c := range b {
		if !set[c] {
			return false
		}
	}
	return true
}
