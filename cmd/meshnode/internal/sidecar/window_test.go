package sidecar

import (
	"net/http"
	"net/http/httptrace"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/entities/apps/appproto"
	"github.com/meshnode/meshnode/internal/traffic/admission"
)

func TestWindowDoesNotDelaySlowHandlers(t *testing.T) {
	for _, server := range []string{"confirms", "ignores", "rejects"} {
		t.Run(server, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				send := func(r *http.Request) (*http.Response, error) {
					asks := r.Header.Get("Expect") != ""
					if asks && server == "rejects" {
						return &http.Response{StatusCode: http.StatusExpectationFailed, Body: http.NoBody}, nil
					}
					if asks && server == "confirms" {
						_ = httptrace.ContextClientTrace(r.Context()).Got1xxResponse(http.StatusContinue, nil)
					}
					time.Sleep(time.Second)
					return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
				}
				w := httpWindow{starts: admission.NewWindow()}
				var calls sync.WaitGroup
				for range 300 {
					time.Sleep(10 * time.Millisecond)
					calls.Go(func() {
						began := time.Now()
						var resp *http.Response
						for err := appproto.ErrRetry; err == appproto.ErrRetry; {
							resp, err = w.roundTrip(t.Context(), &appproto.Request{}, &http.Request{Header: http.Header{}}, send)
						}
						if resp.StatusCode != http.StatusOK || time.Since(began) != time.Second {
							t.Errorf("status %d after %v", resp.StatusCode, time.Since(began))
						}
					})
				}
				calls.Wait()
			})
		})
	}
}
