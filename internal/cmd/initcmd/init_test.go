package initcmd

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/internal/cmd/clitest"
)

func TestInitOverwritesNothing(t *testing.T) {
	for _, template := range []string{"typescript", "react", "python", "go"} {
		dir := t.TempDir()
		readme := filepath.Join(dir, "README.md")
		if err := os.WriteFile(readme, []byte("mine"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := clitest.Decode[project](t, clitest.With(Commands).MustRun(t, "init", dir, "--template", template, "-o", "json"))
		if text, err := os.ReadFile(readme); string(text) != "mine" || !slices.Equal(p.Kept, []string{"README.md"}) {
			t.Errorf("%s: README.md is %q (%v), and init kept %v", template, text, err, p.Kept)
		}
		if p.has("page/App.tsx") != (template == "react") {
			t.Errorf("%s: init created %v", template, p.Created)
		}
		for _, name := range []string{"meshnode.yaml", "Dockerfile", ".gitignore", ".dockerignore"} {
			if !p.has(name) {
				t.Errorf("%s: %s is missing", template, name)
			}
		}
	}
}
