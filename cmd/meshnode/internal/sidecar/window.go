package sidecar

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/entities/apps/appproto"
	"github.com/meshnode/meshnode/internal/traffic/admission"
)

// unconfirmedCalls may run in an HTTP app without the cost of a confirmation.
const unconfirmedCalls = 2

// httpWindow sends an app without an SDK only the calls that it can start soon. A server confirms the start by answering
// "Expect: 100-continue" (RFC 9110, section 10.1.1). The body does not wait for that.
//
// Invariant: calls wait only while the server confirms. Otherwise the window would count handlers that are merely slow.
type httpWindow struct {
	starts  *admission.Queue
	running atomic.Int64
	support atomic.Int32
}

// The values of httpWindow.support: what the server did when it was last asked to confirm a start.
const (
	neverAsked = iota
	confirms
	ignores
	rejects // with 417, so it is not asked again
)

// roundTrip sends r for req. It fails like admission.Queue.Acquire, or with the error of send.
func (w *httpWindow) roundTrip(ctx context.Context, req *appproto.Request, r *http.Request,
	send func(*http.Request) (*http.Response, error)) (*http.Response, error) {
	defer w.running.Add(-1)
	isBusy := w.running.Add(1) > unconfirmedCalls
	support := w.support.Load()
	if support == rejects || support != neverAsked && !isBusy {
		return send(r)
	}
	leave := func() {}
	if support == confirms {
		deadline, _ := ctx.Deadline()
		slot, err := w.starts.Acquire(ctx, admission.Work{Lane: req.Lane, Flow: req.Method, Deadline: deadline})
		if err != nil {
			return nil, err
		}
		leave = sync.OnceFunc(func() { slot.Release(0, nil) })
		defer leave()
	}

	var confirmed atomic.Bool
	r.Header.Set("Expect", "100-continue")
	resp, err := send(r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
		Got1xxResponse: func(int, textproto.MIMEHeader) error {
			confirmed.Store(true)
			w.support.Store(confirms)
			leave()
			return nil
		},
	})))
	if err != nil || confirmed.Load() {
		return resp, err
	}
	if resp.StatusCode == http.StatusExpectationFailed {
		w.support.Store(rejects)
		_ = resp.Body.Close()
		return nil, appproto.ErrRetry
	}
	w.support.Store(ignores)
	return resp, nil
}
