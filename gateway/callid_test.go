package gateway_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/gateway/internal/rest"
	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/rpc"
)

func TestIdempotencyKey(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		h := &rpc.Handler{
			Spec: rpc.NewMethod[testgateway.Item, string]("cart.ID").Spec(),
			Serve: func(ctx context.Context, _ any) (any, error) {
				info, _ := rpc.InfoFrom(ctx)
				return new(info.Metadata[callid.Metadata]), nil
			},
		}
		inbound.Deduplicate(h, time.Now)
		err := l.Members[1].Register(h)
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
			{"cart.ID", []string{rest.IdempotencyHeader, "order-17"}, http.StatusOK, `"korder-17"`},
			{"cart.Add", []string{rest.IdempotencyHeader, "order-17"}, 412, "does not deduplicate"},
			{"cart.ID", []string{rest.IdempotencyHeader, strings.Repeat("x", 129)}, http.StatusBadRequest, rest.IdempotencyHeader},
			{"cart.ID", []string{rest.IdempotencyHeader, "1", rest.IdempotencyHeader, "2"}, http.StatusBadRequest, rest.IdempotencyHeader},
			{"cart.ID", []string{"Mesh-Meta-Mesh-Message", "receipt"}, http.StatusBadRequest, "mesh-"},
		} {
			got := l.Send(http.MethodPost, l.URLs[0]+"/v1/call/"+c.method+"?peer=b", "{}", c.headers...)
			if got.StatusCode != c.status || !strings.Contains(got.Text, c.body) {
				t.Errorf("%s with %.40q: %d %s", c.method, c.headers, got.StatusCode, got.Text)
			}
		}
	})
}
