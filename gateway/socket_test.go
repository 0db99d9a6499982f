package gateway_test

import (
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

func TestSocketConnectionBelongsToOneUser(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.NewSockets(t, nil, gateway.Limits{})
		of := func(token string) string {
			return strings.Split(l.OpenSocket().Send(testgateway.HelloLine(token)).Next(), `"`)[5]
		}
		if id := of(testgateway.PlanToken("backend", "", time.Hour)); id != of(testgateway.PlanToken("backend", "pro", time.Minute)) || id == of(testgateway.PlanToken("bob", "", time.Hour)) || id == of("secret") {
			t.Errorf("%s is not stable, or not this user's alone", id)
		}
	})
}
