package gateway

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"time"
)

// body is a buffered request body. It counts against Limits.MaxBodies until release is called.
type body struct {
	quota    *quota
	owner    string
	data     []byte
	reserved int64
}

// setBodyDeadline sets a read deadline for a body that the handler may not read, because net/http
// drains the body before it sends the response.
func (g *Gateway) setBodyDeadline(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength != 0 {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(g.cfg.Limits.ClientTimeout))
	}
}

// readBody buffers the request body within the size, memory and time limits. The caller releases
// it.
func (g *Gateway) readBody(w http.ResponseWriter, r *http.Request) (*body, error) {
	limit := g.maxRequest(principalOf(r))
	if r.ContentLength > int64(limit) {
		return nil, errTooLong(limit)
	}
	b := &body{quota: &g.bodies, owner: principalOf(r).owner}
	if r.ContentLength == 0 {
		return b, nil
	}
	control, start := http.NewResponseController(w), time.Now()
	for {
		if err := b.grow(int(r.ContentLength)); err != nil {
			b.release()
			return nil, err
		}
		if len(b.data) > 0 { // ServeHTTP has set the first deadline
			_ = control.SetReadDeadline(start.Add(transferTimeout(g.cfg.Limits.ClientTimeout, len(b.data))))
		}
		n, err := r.Body.Read(b.data[len(b.data):cap(b.data)])
		b.data = b.data[:len(b.data)+n]
		switch {
		case len(b.data) > limit:
			err = errTooLong(limit)
		case err == nil:
			continue
		case errors.Is(err, io.EOF):
			_ = control.SetReadDeadline(time.Time{}) // the call may take longer
			return b, nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			err = &httpError{status: http.StatusRequestTimeout, text: "the body did not arrive in time"}
		default:
			err = badRequest("the body broke off: " + err.Error())
		}
		b.release()
		g.setBodyDeadline(w, r)
		w.Header().Set("Connection", "close") // respond without draining the body
		return nil, err
	}
}

func errTooLong(limit int) error {
	return &httpError{status: http.StatusRequestEntityTooLarge, text: fmt.Sprintf("the body is longer than %d bytes", limit)}
}

// Bounds of a body's initial buffer. The buffer then grows only as bytes arrive, so a large
// Content-Length alone reserves little memory.
const (
	minInitialBuffer = 512
	maxInitialBuffer = 64 << 10
)

// grow enlarges the buffer if it is full. declared is the Content-Length, or negative if unknown.
func (b *body) grow(declared int) error {
	if len(b.data) < cap(b.data) {
		return nil
	}
	more := len(b.data)
	if more == 0 {
		more = min(max(declared+1, minInitialBuffer), maxInitialBuffer) // one extra byte to detect EOF
	}
	if err := b.quota.acquire(b.owner, int64(more)); err != nil {
		return err
	}
	b.reserved += int64(more)
	b.data = slices.Grow(b.data, more)
	return nil
}

// release returns the body's memory to the Limits.MaxBodies budget.
func (b *body) release() {
	b.quota.release(b.owner, b.reserved)
	b.reserved = 0
}
