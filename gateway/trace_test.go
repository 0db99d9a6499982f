package gateway_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

// Trace context headers reach the handler as metadata of the same names.
func TestTracePropagation(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		const parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
		got := testgateway.Decoded[testgateway.Basket](t, l.Send("POST", l.URLs[0]+"/v1/call/cart.Add?any", "{}",
			"traceparent", parent, "tracestate", "a=1", "tracestate", "b=2", "baggage", strings.Repeat("x", testgateway.MaxTrace+1)))
		if want := map[string]string{"traceparent": parent, "tracestate": "a=1,b=2"}; !maps.Equal(got.Meta, want) {
			t.Errorf("the handler finds %v, want %v", got.Meta, want)
		}
	})
}
