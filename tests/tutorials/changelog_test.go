//go:build process && linux

package tutorials

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestChangelogUpdatesImportsOfEarlierRelease(t *testing.T) {
	steps, err := parse(section(t, "CHANGELOG.md", "Update your Go imports"))
	must(t, err)
	clone, err := filepath.Abs(root)
	must(t, err)
	app := t.TempDir()
	must(t, os.CopyFS(app, os.DirFS("testdata/imports")))
	run := func(script string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script) // not bash, because the commands must be portable
		cmd.Dir = app
		cmd.Env = append(os.Environ(), "CLONE="+clone)
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s\n%v, with the output:\n%s", script, err, output)
		}
	}

	run(`go mod init example.com/app
		go mod edit -require github.com/meshnode/meshnode@v0.5.0 -replace github.com/meshnode/meshnode=../old-clone`)
	for _, s := range steps {
		run(s.text)
	}
	run("go build ./...")
}
