package password

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestPasswordIsReadAsText(t *testing.T) {
	const want = " mot de passé "
	path := filepath.Join(t.TempDir(), "password")
	for name, form := range testkit.TextForms(want + "\n") {
		if err := os.WriteFile(path, []byte(form), 0o600); err != nil {
			t.Fatal(err)
		}
		if f, err := Open(path); err != nil || f.Get() != want {
			t.Errorf("%s: %+v, %v", name, f, err)
		}
	}
}
