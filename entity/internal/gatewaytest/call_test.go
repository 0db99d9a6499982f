package gatewaytest

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

func TestOversizedRequestIsNotReportedAsOverload(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		addStore(t, l.Members[1])
		for i, query := range []string{"", "", "&durable=id", "&durable=id"} { // local and forwarded
			got := l.Send("POST", l.URLs[i%2]+"/v1/call/cart.Add?key=k"+query, `{"item":"`+strings.Repeat("x", 4<<20)+`"}`)
			if got.StatusCode != 413 || got.Header.Get("Mesh-Outcome") != "not-executed" {
				t.Errorf("got %d %.200s", got.StatusCode, got.Text)
			}
		}
	})
}
