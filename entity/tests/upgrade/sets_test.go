//go:build process && linux

package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

const mailingApp = "python3 mailing/app.py"

func mailingInput() string {
	var addresses []string
	for i := range 20 {
		addresses = append(addresses, fmt.Sprintf(`"user%02d"`, i))
	}
	return `{"to":[` + strings.Join(addresses, ",") + `]}`
}

func saveRunWithASet(t *testing.T, r release, dir string) {
	old := r.program(t).start(t, emptyStoreFlags(t, "builtin"), mailingApp)
	old.await("workflow start mail open " + mailingInput())
	old.await("workflow show mail open -o json", ":go:")
	old.want("store backup " + filepath.Join(dir, "python.backup"))
}

func TestOpenRunWithASetContinuesOnlyByChoice(t *testing.T) {
	t.Parallel()
	backup := testdata("0.5/sets/python.backup")
	current := thisTree(t)
	out, err := current.replay(t, backup, mailingApp)
	if err == nil || !strings.Contains(out, "open") || !strings.Contains(out, "replay_sets_in_any_order") {
		t.Errorf("workflow check: want a failure that lists the run and the option; got %v:\n%s", err, out)
	}
	restored := current.start(t, emptyStoreFlags(t, "builtin"), mailingApp)
	restored.await("store restore " + backup)
	restored.await("workflow signal mail open go")
	restored.await("call mail.Status --key open", `"status":"paused"`, "input.to")
	if r := restored.Run("workflow start mail new " + mailingInput()); r.Status == 0 || !strings.Contains(r.Stderr, "declare it as a list") {
		t.Errorf("a new run: want a refusal that names the remedy; got status %d: %s", r.Status, r.Stderr)
	}

	current.role = "accepting"
	accepting := current.start(t, emptyStoreFlags(t, "builtin"), mailingApp)
	accepting.await("store restore " + backup)
	accepting.await("workflow signal mail open go")
	accepting.await("call mail.Status --key open", `"status":"completed"`)
}
