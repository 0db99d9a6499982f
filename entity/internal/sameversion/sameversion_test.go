package sameversion

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// find returns the group of the first match in a file.
func find(t *testing.T, file, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	if match == nil {
		t.Fatalf("%s has no match of %s", file, pattern)
	}
	return string(match[1])
}

func TestMarkerNamesTheRequiredVersion(t *testing.T) {
	required := find(t, "../../go.mod", `github.com/meshnode/meshnode (v\S+)`)
	marker := find(t, "sameversion.go", `AtTheSameVersion_(\w+)`)
	if want := strings.NewReplacer(".", "_", "-", "_").Replace(required); marker != want {
		t.Errorf("go.mod requires %s, but the marker's name ends in %s; rename it in both modules", required, marker)
	}
	if newest := find(t, "../../../CHANGELOG.md", `(?m)^## (\S+)`); newest != "Unreleased" && "v"+newest != required {
		t.Errorf("go.mod requires %s, but the changelog releases %s", required, newest)
	}
}
