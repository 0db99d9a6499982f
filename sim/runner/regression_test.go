//go:build long

package runner

import (
	"os"
	"path/filepath"
	"testing"
)

// TestRegressions runs the scenarios that sim fuzz found. The story in each file describes the bug.
func TestRegressions(t *testing.T) {
	files, _ := filepath.Glob("testdata/found/*.yaml")
	if len(files) == 0 {
		t.Fatal("no scenarios in testdata/found")
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			processEvents(t, string(text), "")
		})
	}
}
