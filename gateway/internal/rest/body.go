package rest

import (
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/quota"
	"github.com/meshnode/meshnode/gateway/internal/respond"
	"github.com/meshnode/meshnode/gateway/internal/route"
)

// body is a buffered request body.
//
// Invariant: reserved bytes are charged to owner, until release.
type body struct {
	pool     *quota.Pool
	owner    quota.Owner
	data     []byte
	reserved int64
}

// readBody buffers the request body within the size, memory and time limits. The caller releases
// it.
func (api *API) readBody(w http.ResponseWriter, r *route.Request) (*body, error) {
	limit := api.Quotas.MaxRequest(r.Who.Owner)
	if r.ContentLength > int64(limit) {
		return nil, problem.TooLong(limit)
	}
	b := &body{pool: api.Quotas.Bodies, owner: r.Who.Owner}
	if r.ContentLength == 0 {
		return b, nil
	}
	control := http.NewResponseController(w)
	start := time.Now()
	for {
		if err := b.grow(int(r.ContentLength)); err != nil {
			b.release()
			return nil, err
		}
		if len(b.data) > 0 { // the router has set the first deadline
			_ = control.SetReadDeadline(start.Add(respond.TransferTimeout(api.ClientTimeout, len(b.data))))
		}
		n, err := r.Body.Read(b.data[len(b.data):cap(b.data)])
		b.data = b.data[:len(b.data)+n]
		switch {
		case len(b.data) > limit:
			err = problem.TooLong(limit)
		case err == nil:
			continue
		case errors.Is(err, io.EOF):
			_ = control.SetReadDeadline(time.Time{}) // the call may take longer
			return b, nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			err = problem.New(http.StatusRequestTimeout, "the body did not arrive in time")
		default:
			err = problem.BadRequest("the body broke off: " + err.Error())
		}
		b.release()
		_ = control.SetReadDeadline(time.Now().Add(api.ClientTimeout))
		w.Header().Set("Connection", "close") // respond without draining the body
		return nil, err
	}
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
	if err := b.pool.Acquire(b.owner, int64(more)); err != nil {
		return err
	}
	b.reserved += int64(more)
	b.data = slices.Grow(b.data, more)
	return nil
}

func (b *body) release() {
	b.pool.Release(b.owner, b.reserved)
	b.reserved = 0
}
