package gateway

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

// BenchmarkCall compares the gateway with a hand-written handler that makes the same typed call. In
// the socket variants, the client dominates the time.
func BenchmarkCall(b *testing.B) {
	l := newHarness(b, 1, Config{})
	bare := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var req item
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		reply, err := addMethod.Call(r.Context(), l.nodes[0], &req, rpc.Key(r.URL.Query().Get("key")))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(reply)
	})
	const path, body = "/v1/call/cart.Add?key=alice", `{"item":"tea","n":3}`
	for _, c := range []struct {
		name    string
		handler http.Handler
	}{{"bare", bare}, {"gateway", New(l.nodes[0], Config{})}} {
		b.Run("handler/"+c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				r := httptest.NewRequest(http.MethodPost, path, bytes.NewReader([]byte(body)))
				w := httptest.NewRecorder()
				if c.handler.ServeHTTP(w, r); w.Code != http.StatusOK {
					b.Fatalf("%d %s", w.Code, w.Body)
				}
			}
		})
		b.Run("socket/"+c.name, func(b *testing.B) {
			server := httptest.NewServer(c.handler)
			defer server.Close()
			client := server.Client()
			client.Transport.(*http.Transport).MaxIdleConnsPerHost = 64
			b.SetParallelism(32)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					resp, err := client.Post(server.URL+path, "application/json", bytes.NewReader([]byte(body)))
					if err != nil {
						b.Error(err)
						return
					}
					_, _ = io.Copy(io.Discard, resp.Body)
					_ = resp.Body.Close()
				}
			})
		})
	}
}
