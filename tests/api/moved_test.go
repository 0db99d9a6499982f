//go:build process && linux

package api

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// moved maps the public folders of 0.5 to their current paths. Delete this file when the baseline is 0.6.
var moved = map[string]string{
	"admin":     "node/admin",
	"certs":     "transport/certs",
	"prom":      "node/prom",
	"queue":     "entity/queue",
	"store":     "entity/store",
	"telemetry": "node/telemetry",
	"workflow":  "entity/workflow",
}

// withCurrentPaths returns a copy of a checkout of 0.5, in which the folders, the imports and api.txt have the current paths.
func withCurrentPaths(t *testing.T, checkout string) (tree string) {
	tree = t.TempDir()
	fixture.Must(t, os.CopyFS(tree, os.DirFS(checkout)))
	var pairs []string
	for from, to := range moved {
		fixture.Must(t, os.Rename(filepath.Join(tree, from), filepath.Join(tree, to)))
		pairs = append(pairs, `"`+module+"/"+from, `"`+module+"/"+to)
		pairs = append(pairs, "\n"+from+": ", "\n"+to+": ")
		pairs = append(pairs, "\n"+from+"/", "\n"+to+"/")
	}
	paths := strings.NewReplacer(pairs...)
	fixture.Must(t, filepath.WalkDir(tree, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".go" && entry.Name() != "api.txt" {
			return err
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		return os.WriteFile(file, []byte(paths.Replace(string(text))), 0o600)
	}))
	return tree
}
