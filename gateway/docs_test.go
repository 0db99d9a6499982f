package gateway_test

import (
	"os"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/gateway/internal/invoke"
	"github.com/meshnode/meshnode/gateway/internal/rest"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

// TestDocumented checks that the documentation has each path, parameter and header.
func TestDocumented(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/reference/http.md")
	if err != nil {
		t.Fatal(err)
	}
	want := []string{}
	for _, rt := range testgateway.Idle(t).Inspect().Routes {
		path, _, _ := strings.Cut(rt.Path, "{")
		want = append(want, "`"+path)
	}
	for _, p := range invoke.Parameters() {
		want = append(want, "| `"+p.Name+"` | `"+rest.HeaderOf(p.Name)+"` |")
		for _, choice := range p.Choices {
			if choice != "true" && choice != "false" {
				want = append(want, "`"+choice+"`")
			}
		}
	}
	for _, part := range want {
		if part != "`/" && !strings.Contains(string(text), part) {
			t.Errorf("docs/reference/http.md lacks %s", part)
		}
	}
}
