package wire

import "errors"

// ErrHello means that a hello lacks a required field or has an invalid one.
var ErrHello = errors.New("wire: bad hello")

// DefaultWindow is the window, in bytes, if a hello does not set one.
const DefaultWindow = 256 << 10

// StreamWindow is the initial window of a stream in each direction, in bytes, unless the window in
// the hello is smaller.
const StreamWindow = 4 << 10

// MaxName is the largest length of the name of a node or a cluster, in bytes.
const MaxName = 128

// Hello is the handshake message that each side of a connection sends. The limits are those that
// the sender accepts.
type Hello struct {
	Version  uint64 // protocol version; see Version
	Cluster  string // empty for a client that accepts any cluster
	Name     string // name of the node; empty for a client, which is not a member
	To       string // name of the node that the dialler expects; may be empty
	Boot     uint64 // differs between two processes of the same name; 0 for a client
	KeyID    uint64 // identifies the gossip key without revealing it; 0 for none
	Conn     uint64 // from the dialler: a random number that identifies the connection in Meta.Replaces
	MaxBody  uint64 // largest accepted body, in bytes
	MaxCalls uint64 // largest accepted number of calls in flight
	// Window and ConnWindow are the number of bytes that may be sent in data frames, on one stream
	// and on the connection, before a window update. 0 means DefaultWindow.
	Window     uint64
	ConnWindow uint64
}

func AppendHello(dst []byte, h *Hello) []byte {
	dst = AppendUint(append(dst, 0x93, byte(KindHello)), h.Version)
	strs := [...]struct{ key, value string }{
		{"cluster", h.Cluster}, {"name", h.Name}, {"to", h.To},
	}
	numbers := [...]struct {
		key   string
		value uint64
	}{
		{"boot", h.Boot},
		{"key", h.KeyID},
		{"max_body", h.MaxBody},
		{"max_calls", h.MaxCalls},
		{"window", h.Window},
		{"conn_window", h.ConnWindow},
	}
	if h.Conn == 0 {
		dst = AppendMapHeader(dst, len(strs)+len(numbers))
	} else {
		dst = AppendMapHeader(dst, len(strs)+len(numbers)+1)
		dst = AppendUint(AppendStr(dst, "conn"), h.Conn)
	}
	for _, f := range strs {
		dst = AppendStr(AppendStr(dst, f.key), f.value)
	}
	for _, f := range numbers {
		dst = AppendUint(AppendStr(dst, f.key), f.value)
	}
	return dst
}

// ParseHello reads a hello frame, without its length field. It ignores unknown keys. Names may have
// at most MaxName bytes and must be printable ASCII without spaces. Errors: ErrHello and those of
// Parse.
func ParseHello(frame []byte) (Hello, error) {
	var head Header
	rest, err := Parse(frame, &head)
	if err != nil {
		return Hello{}, err
	}
	if head.Kind != KindHello {
		return Hello{}, ErrHello
	}
	h := Hello{Version: head.Code}
	c := cursor{buf: rest[:min(len(rest), MaxHeader)]}
	for n := c.mapping(); n > 0 && c.err == nil; n-- {
		switch string(c.str()) {
		case "cluster":
			h.Cluster = c.name()
		case "name":
			h.Name = c.name()
		case "to":
			h.To = c.name()
		case "boot":
			h.Boot = c.uint()
		case "key":
			h.KeyID = c.uint()
		case "conn":
			h.Conn = c.uint()
		case "max_body":
			h.MaxBody = c.uint()
		case "max_calls":
			h.MaxCalls = c.uint()
		case "window":
			h.Window = c.uint()
		case "conn_window":
			h.ConnWindow = c.uint()
		default:
			c.skip()
		}
	}
	return h, c.err
}

// name reads the name of a node or a cluster. It may be empty.
func (c *cursor) name() string {
	b := c.str()
	if !ValidName(string(b)) && len(b) > 0 {
		c.fail(ErrHello)
	}
	return string(b)
}

// ValidName reports whether s can name a node or a cluster: 1 to MaxName bytes of printable ASCII
// without spaces.
func ValidName(s string) bool {
	if len(s) == 0 || len(s) > MaxName {
		return false
	}
	for i := range len(s) {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}
