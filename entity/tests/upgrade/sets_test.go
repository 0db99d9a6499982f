//go:build process && linux

package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestOpenRunWithASetContinuesOnlyByChoice(t *testing.T) {
	const app = "python3 mailing/app.py"
	var addresses []string
	for i := range 20 {
		addresses = append(addresses, fmt.Sprintf(`"user%02d"`, i))
	}
	input := `{"to":[` + strings.Join(addresses, ",") + `]}`
	backup := filepath.Join(t.TempDir(), "backup")
	old := baseline(t).start(t, emptyStoreFlags(t, "builtin"), app)
	old.await("workflow start mail open " + input)
	old.await("workflow show mail open -o json", ":go:")
	old.want("store backup " + backup)

	current := thisTree(t)
	out, err := current.replay(t, backup, app)
	if err == nil || !strings.Contains(out, "open") || !strings.Contains(out, "replay_sets_in_any_order") {
		t.Errorf("workflow check: want a failure that lists the run and the option; got %v:\n%s", err, out)
	}
	restored := current.start(t, emptyStoreFlags(t, "builtin"), app)
	restored.await("store restore " + backup)
	restored.await("workflow signal mail open go")
	restored.await("call mail.Status --key open", `"status":"paused"`, "input.to")
	if r := restored.Run("workflow start mail new " + input); r.Status == 0 || !strings.Contains(r.Stderr, "declare it as a list") {
		t.Errorf("a new run: want a refusal that names the remedy; got status %d: %s", r.Status, r.Stderr)
	}

	current.role = "accepting"
	accepting := current.start(t, emptyStoreFlags(t, "builtin"), app)
	accepting.await("store restore " + backup)
	accepting.await("workflow signal mail open go")
	accepting.await("call mail.Status --key open", `"status":"completed"`)
}
