package gateway

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// statusClientGone is the status of a call that its client has cancelled. Only logs show it.
const statusClientGone = 499

// CodeOf returns the code of the mesh for the status of an HTTP response that is no success.
func CodeOf(status int) rpc.Code {
	for _, code := range dispatch.Codes() {
		if code != rpc.NotOwner && statusOf(code) == status {
			return code
		}
	}
	switch {
	case status == http.StatusRequestTimeout:
		return rpc.DeadlineExceeded
	case status == http.StatusRequestEntityTooLarge:
		return rpc.ResourceExhausted
	case status == http.StatusBadGateway:
		return rpc.Unavailable
	case status >= 400 && status < 500:
		return rpc.InvalidArgument
	}
	return rpc.Internal
}

// statusOf returns the HTTP status for a code of the mesh.
func statusOf(code rpc.Code) int {
	switch code {
	case rpc.OK:
		return http.StatusOK
	case rpc.Canceled:
		return statusClientGone
	case rpc.InvalidArgument:
		return http.StatusBadRequest
	case rpc.DeadlineExceeded:
		return http.StatusGatewayTimeout
	case rpc.NotFound:
		return http.StatusNotFound
	case rpc.AlreadyExists:
		return http.StatusConflict
	case rpc.PermissionDenied:
		return http.StatusForbidden
	case rpc.ResourceExhausted:
		return http.StatusTooManyRequests
	case rpc.FailedPrecondition:
		return http.StatusPreconditionFailed
	case rpc.Unimplemented:
		return http.StatusNotImplemented
	case rpc.Unavailable:
		return http.StatusServiceUnavailable
	case rpc.Unauthenticated:
		return http.StatusUnauthorized
	case rpc.NotOwner:
		return http.StatusMisdirectedRequest
	}
	return http.StatusInternalServerError
}

// refusal is the error of a request that was wrong as HTTP, whatever it asks for.
type refusal struct {
	status int
	text   string
	allow  string // methods, with 405
	auth   string // how to authenticate, with 401
	after  time.Duration
}

func (r *refusal) Error() string { return r.text }

// badRequest returns the refusal of a request that nobody could fulfil.
func badRequest(text string) *refusal { return &refusal{status: http.StatusBadRequest, text: text} }

// problem is the body of every error response, in the form of RFC 9457.
type problem struct {
	Title  string `json:"title"` // of the status
	Status int    `json:"status"`
	Detail string `json:"detail"` // for people
	// Code is the code of the mesh, if the call has failed there. See rpc.Code.
	Code string `json:"code,omitempty"`
	// Outcome says whether the method may have been executed: see outcomeOf.
	Outcome string `json:"outcome,omitempty"`
	// Data is the detail that the handler added to its error.
	Data json.RawMessage `json:"data,omitempty"`
}

// Whether a call that failed was executed.
const (
	outcomeNot      = "not-executed" // it was not, and may be made again
	outcomeAnswered = "answered"     // the method has returned the error
	outcomeUnknown  = "unknown"      // it may have been executed
)

// callError is the error of a call that was made.
type callError struct{ err *rpc.Error }

func (e *callError) Error() string { return e.err.Error() }

func (e *callError) outcome() string {
	if rpc.NotExecuted(e.err) {
		return outcomeNot
	}
	switch e.err.Code {
	case rpc.Canceled, rpc.DeadlineExceeded, rpc.Unavailable: // whoever says so, work may have been done
		return outcomeUnknown
	}
	return outcomeAnswered
}

// problemOf describes an error, and sets the headers that go with it.
func problemOf(h http.Header, err error) problem {
	p := problem{Detail: err.Error(), Status: http.StatusInternalServerError}
	after := time.Duration(0)
	switch err := err.(type) {
	case *refusal:
		p.Status, after = err.status, err.after
		if err.allow != "" {
			h.Set("Allow", err.allow)
		}
		if err.status == http.StatusUnauthorized { // only a new connection can show another certificate
			h.Set("Connection", "close")
		}
		if err.auth != "" {
			h.Set("WWW-Authenticate", err.auth)
		}
	case *callError:
		p.Status, p.Code, p.Detail, p.Outcome = statusOf(err.err.Code), err.err.Code.String(), err.err.Message, err.outcome()
		p.Data = dataOf(err.err.Detail)
		h.Set("Mesh-Outcome", p.Outcome)
		after = err.err.RetryAfter
	}
	if after > 0 {
		h.Set("Retry-After", strconv.Itoa(int((after+time.Second-1)/time.Second)))
	}
	if p.Title = http.StatusText(p.Status); p.Status == statusClientGone {
		p.Title = "Client Closed Request"
	}
	if p.Detail == "" {
		p.Detail = strings.ToLower(p.Title)
	}
	return p
}

// dataOf returns the detail of an error as JSON. If it is no msgpack, that is a base64 string.
func dataOf(detail []byte) json.RawMessage {
	if len(detail) == 0 {
		return nil
	}
	text, err := jsonpack.ToJSON(detail)
	if err != nil {
		text, _ = json.Marshal(detail)
	}
	return text
}

// writeProblem answers a request with an error.
func writeProblem(w http.ResponseWriter, err error) {
	p := problemOf(w.Header(), err)
	w.Header().Set("Content-Type", "application/problem+json")
	writeBody(w, p.Status, marshal(p))
}

// marshal returns v as a line of JSON. v is always a type that can be encoded.
func marshal(v any) []byte {
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(v)
	return []byte(b.String())
}

// writeJSON answers a request with a value.
func writeJSON(w http.ResponseWriter, v any) error {
	w.Header().Set("Content-Type", "application/json")
	writeBody(w, http.StatusOK, marshal(v))
	return nil
}

// writeText answers a request with text for people.
func writeText(w http.ResponseWriter, status int, text string) error {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	writeBody(w, status, []byte(text))
	return nil
}

// writeBody sends a whole response. A client that is gone needs no error.
func writeBody(w http.ResponseWriter, status int, body []byte) {
	h := w.Header()
	h.Set("Content-Length", strconv.Itoa(len(body)))
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write(body)
}

// padded returns text with spaces behind it, so that it has at least the given width.
func padded(text string, width int) string {
	return text + strings.Repeat(" ", max(width-len(text), 1))
}
