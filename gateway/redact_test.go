package gateway_test

import (
	"net/http/httptest"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

func TestPublicReadinessGivesNoReason(t *testing.T) {
	t.Parallel()
	w := httptest.NewRecorder()
	testgateway.Idle(t).PublicRouter().ServeHTTP(w, httptest.NewRequest("GET", "/readyz", nil))
	if w.Body.String() != "not ready\n" {
		t.Error(w.Body)
	}
}
