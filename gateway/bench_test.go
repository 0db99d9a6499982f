package gateway_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/rpc"
)

// BenchmarkCall compares the gateway with a hand-written handler that makes the same typed call. In
// the socket variants, the client dominates the time.
func BenchmarkCall(b *testing.B) {
	l := testgateway.New(b, 1, gateway.Config{})
	bare := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var req testgateway.Item
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		reply, err := testgateway.AddMethod.Call(r.Context(), l.Members[0], &req, rpc.Key(r.URL.Query().Get("key")))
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
	}{{"bare", bare}, {"gateway", gateway.New(l.Members[0], gateway.Config{})}} {
		b.Run("handler/"+c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				r := testgateway.LocalRequest(http.MethodPost, path, bytes.NewReader([]byte(body)))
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
