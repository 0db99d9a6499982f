package portmux

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// errForeign means that the peer speaks a protocol that the port does not serve.
var errForeign = errors.New("transport: another protocol")

// foreignError is errForeign with the protocol that was recognized.
type foreignError struct {
	protocol string // "HTTP", "SSH", …; empty: an unknown one
	prefix   string // the first bytes, at most maxPrefix
}

func (e *foreignError) Error() string {
	switch e.protocol {
	case "":
		return fmt.Sprintf("%v: the stream begins with %q", errForeign, e.prefix)
	case namePROXY:
		return fmt.Sprintf("%v: PROXY protocol; turn it off at the load balancer before this port", errForeign)
	}
	return fmt.Sprintf("%v: %s, beginning with %q", errForeign, e.protocol, e.prefix)
}

func (e *foreignError) Unwrap() error { return errForeign }

func isHTTP(err error) bool {
	foreign, ok := errors.AsType[*foreignError](err)
	return ok && (foreign.protocol == nameHTTP || foreign.protocol == nameHTTP2)
}

const (
	nameHTTP  = "HTTP"
	nameHTTP2 = "HTTP/2"
	namePROXY = "PROXY protocol"
	// maxPrefix is how many bytes are read to recognize a foreign protocol.
	maxPrefix = 32
	// maxHTTPRequest is how many bytes of an HTTP request are discarded before the connection is
	// closed. Closing with unread data could cause a TCP reset that discards the response.
	maxHTTPRequest = 256 << 10
)

// foreignPrefixes are the first bytes of common protocols.
var foreignPrefixes = [...]struct{ prefix, protocol string }{
	{"PRI * HTTP/2.0", nameHTTP2},
	{"GET ", nameHTTP},
	{"HEAD ", nameHTTP},
	{"POST ", nameHTTP},
	{"PUT ", nameHTTP},
	{"PATCH ", nameHTTP},
	{"DELETE ", nameHTTP},
	{"OPTIONS ", nameHTTP},
	{"CONNECT ", nameHTTP},
	{"TRACE ", nameHTTP},
	{"SSH-", "SSH"},
	{"PROXY ", namePROXY},
	{"\r\n\r\n\x00\r\nQUIT\n", namePROXY},
	{"*1\r\n$", "Redis"},
	{"*2\r\n$", "Redis"},
	{"*3\r\n$", "Redis"},
	{"PING\r\n", "Redis"},
	{"\x00\x00\x00\x08\x04\xd2\x16\x2f", "PostgreSQL"},
	{"EHLO ", "SMTP"},
	{"HELO ", "SMTP"},
	{"AMQP", "AMQP"},
}

// recognize returns the protocol that starts with prefix. more reports whether a longer prefix
// could still match.
func recognize(prefix []byte) (protocol string, more bool) {
	for _, known := range foreignPrefixes {
		switch {
		case strings.HasPrefix(string(prefix), known.prefix):
			return known.protocol, false
		case strings.HasPrefix(known.prefix, string(prefix)):
			more = true
		}
	}
	return "", more
}

// sniffForeign reads from nc until it can name or rule out the known foreign protocols, or until a
// timeout. first is the byte that was already read.
func sniffForeign(nc net.Conn, first byte) *foreignError {
	buf := make([]byte, 1, maxPrefix)
	buf[0] = first
	_ = nc.SetReadDeadline(time.Now().Add(connerr.SendTimeout))
	protocol, more := recognize(buf)
	for enough := false; more && !enough; {
		n, err := nc.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		protocol, more = recognize(buf)
		enough = err != nil || len(buf) == cap(buf)
	}
	return &foreignError{protocol: protocol, prefix: string(buf)}
}

// answerHTTP sends a 400 response that explains that this is not an HTTP port, and then discards
// the request. err is the foreignError, and secure is true if the port requires TLS.
func answerHTTP(nc net.Conn, err error, secure bool) {
	const plain = "This port speaks the protocol of a meshnode mesh, not HTTP."
	text := plain + " 'meshnode run --http' serves calls and metrics at another port; 'meshnode stats --prometheus' prints the metrics too.\n"
	if secure {
		text = plain + " It takes TLS with a client's certificate only." + text[len(plain):]
	}
	answer := "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain; charset=utf-8\r\n" +
		fmt.Sprintf("Content-Length: %d\r\n\r\n", len(text))
	if foreign, ok := errors.AsType[*foreignError](err); !ok || !strings.HasPrefix(foreign.prefix, "HEAD ") {
		answer += text
	}
	_ = nc.SetDeadline(time.Now().Add(connerr.SendTimeout))
	if _, err := io.WriteString(nc, answer); err != nil {
		return
	}
	connerr.Linger(nc, maxHTTPRequest)
}
