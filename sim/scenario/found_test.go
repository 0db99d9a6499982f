//go:build long

package scenario

import (
	"os"
	"path/filepath"
	"testing"
)

// What sim fuzz has found once stays mended. The story of each file says what was wrong.
func TestFound(t *testing.T) {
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
			happened(t, string(text), "")
		})
	}
}
