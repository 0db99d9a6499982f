package gateway

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/callid"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

func TestIdempotencyKey(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{})
		err := l.nodes[1].Register(&rpc.Handler{
			Spec: rpc.NewMethod[item, string]("cart.ID").Spec(), StoreClock: time.Now,
			Serve: func(ctx context.Context, _ any) (any, error) {
				info, _ := rpc.InfoFrom(ctx)
				return new(info.Metadata[callid.Metadata]), nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			method  string
			headers []string
			status  int
			body    string
		}{
			{"cart.ID", nil, http.StatusOK, `"g`},
			{"cart.ID", []string{idempotencyHeader, "order-17"}, http.StatusOK, `"korder-17"`},
			{"cart.Add", []string{idempotencyHeader, "order-17"}, statusOf(rpc.FailedPrecondition), "does not deduplicate"},
			{"cart.ID", []string{idempotencyHeader, strings.Repeat("x", 129)}, http.StatusBadRequest, idempotencyHeader},
			{"cart.ID", []string{idempotencyHeader, "1", idempotencyHeader, "2"}, http.StatusBadRequest, idempotencyHeader},
			{"cart.ID", []string{"Mesh-Meta-Mesh-Message", "receipt"}, http.StatusBadRequest, "mesh-"},
		} {
			got := l.send(http.MethodPost, l.urls[0]+"/v1/call/"+c.method+"?peer=b", "{}", c.headers...)
			if got.StatusCode != c.status || !strings.Contains(got.body, c.body) {
				t.Errorf("%s with %.40q: %d %s", c.method, c.headers, got.StatusCode, got.body)
			}
		}
	})
}
