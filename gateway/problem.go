package gateway

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/httpstatus"
	"github.com/meshnode/meshnode/rpc"
)

// httpError is an error raised by the gateway itself, as opposed to a failed call.
type httpError struct {
	status     int
	text       string
	allow      string // Allow header, for 405
	auth       string // WWW-Authenticate header, for 401
	retryAfter time.Duration
}

func (r *httpError) Error() string { return r.text }

func badRequest(text string) *httpError { return &httpError{status: http.StatusBadRequest, text: text} }

// problem is the body of every error response (RFC 9457).
type problem struct {
	Title  string `json:"title"` // HTTP status text
	Status int    `json:"status"`
	Detail string `json:"detail"` // human-readable message
	// Code is the name of the rpc.Code, if the error came from a call.
	Code string `json:"code,omitempty"`
	// Outcome is one of the outcome constants, if the error came from a call.
	Outcome string `json:"outcome,omitempty"`
	// Data is the detail that the handler added to its error.
	Data json.RawMessage `json:"data,omitempty"`
}

// Outcomes tell the client whether a failed call was executed.
const (
	outcomeNotExecuted = "not-executed" // safe to retry
	outcomeAnswered    = "answered"     // the handler returned the error
	outcomeUnknown     = "unknown"      // it may have been executed
)

type callError struct{ err *rpc.Error }

func (e *callError) Error() string { return e.err.Error() }

func (e *callError) outcome() string {
	if rpc.NotExecuted(e.err) {
		return outcomeNotExecuted
	}
	switch e.err.Code {
	case rpc.Canceled, rpc.DeadlineExceeded, rpc.Unavailable: // the handler may have run, whichever node reports these
		return outcomeUnknown
	}
	return outcomeAnswered
}

// problemOf converts an error to a problem and sets the matching response headers in h.
func problemOf(h http.Header, err error) problem {
	p := problem{Detail: err.Error(), Status: http.StatusInternalServerError}
	retryAfter := time.Duration(0)
	switch err := err.(type) {
	case *httpError:
		p.Status, retryAfter = err.status, err.retryAfter
		if err.allow != "" {
			h.Set("Allow", err.allow)
		}
		if err.status == http.StatusUnauthorized { // a new certificate needs a new handshake
			h.Set("Connection", "close")
		}
		if err.auth != "" {
			h.Set("WWW-Authenticate", err.auth)
		}
	case *callError:
		p.Status, p.Code, p.Detail, p.Outcome = httpstatus.Of(err.err), err.err.Code.String(), err.err.Message, err.outcome()
		p.Data = dataOf(err.err.Detail)
		h.Set("Mesh-Outcome", p.Outcome)
		retryAfter = err.err.RetryAfter
		if dispatch.TooLarge(err.err) && p.Outcome == outcomeNotExecuted {
			p.Status = http.StatusRequestEntityTooLarge // clients would retry a 429
		}
	}
	if retryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(int((retryAfter+time.Second-1)/time.Second)))
	}
	if p.Title = cmp.Or(http.StatusText(p.Status), "Error"); p.Status == httpstatus.ClientClosed {
		p.Title = "Client Closed Request"
	}
	p.Detail = cmp.Or(p.Detail, strings.ToLower(p.Title))
	return p
}

// dataOf converts an error detail to JSON. A detail that is not msgpack becomes a base64 string.
func dataOf(detail []byte) json.RawMessage {
	if len(detail) == 0 {
		return nil
	}
	text, _ := formatJSON.decode(detail)
	return text[:len(text)-1]
}

func writeProblem(w http.ResponseWriter, err error) {
	p := problemOf(w.Header(), err)
	writeBody(w, p.Status, "application/problem+json", marshal(p))
}

// marshal encodes v as one line of JSON. Callers pass only types that cannot fail to encode.
func marshal(v any) []byte {
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(v)
	return []byte(b.String())
}

// writeJSON writes v as a 200 response. It returns nil so that handlers can return its result.
func writeJSON(w http.ResponseWriter, v any) error {
	writeBody(w, http.StatusOK, "application/json", marshal(v))
	return nil
}

// writeText writes a plain text response. Like writeJSON, it always returns nil.
func writeText(w http.ResponseWriter, status int, text string) error {
	writeBody(w, status, "text/plain; charset=utf-8", []byte(text))
	return nil
}

// writeBody writes a complete response. It ignores write errors, which mean that the client
// disconnected.
func writeBody(w http.ResponseWriter, status int, media string, body []byte) {
	setHeaders(w.Header(), "Content-Type", media, "Content-Length", strconv.Itoa(len(body)), "Cache-Control", "no-store", "X-Content-Type-Options", "nosniff")
	if status != http.StatusOK { // saves setting the write deadline twice
		w.WriteHeader(status)
	}
	_, _ = w.Write(body)
}

// setHeaders sets pairs of a canonical name and a value, with one allocation.
func setHeaders(h http.Header, pairs ...string) {
	for pair := range slices.Chunk(pairs, 2) {
		h[pair[0]] = pair[1:]
	}
}
