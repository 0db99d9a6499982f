package proxy

import (
	"net/http"
	"testing"
)

// A request that goes to another node joins the trace of its client.
func TestTracesAreJoined(t *testing.T) {
	bothPaths(t, func(t *testing.T, cfg Config) {
		all := sites(t, 2, cfg, echo)
		const parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, all[0].url+"/echo", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("X-User", userOf(all[1]))
		r.Header.Set("traceparent", parent)
		resp, err := all[0].client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if got := all[0].trace.Load(); got != parent {
			t.Errorf("the call belongs to the trace %v", got)
		}
	})
}
