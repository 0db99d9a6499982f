package yamltree

import (
	"strings"
	"testing"
)

// FuzzParse checks that errors are short and name a line, which also shows that the library has not panicked.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"", "a: [b, {c: d}]", "a: &a [*a]", "a: 1\na: 2", "a\n---\nb", "a: \"b", "a: \x01", "? [a]\n: b", "a: *" + strings.Repeat("b", 500)} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := Parse(text); err != nil && (!strings.HasPrefix(err.Error(), "line ") || len(err.Error()) > 1000) {
			t.Error(err)
		}
	})
}

func TestHugeListInBracketsIsRefusedBeforeItIsParsed(t *testing.T) {
	if _, err := Parse("[" + strings.Repeat("a,", 500_000) + "]"); err == nil || !strings.Contains(err.Error(), "line 1: want at most 100000 commas") {
		t.Errorf("got %v", err)
	}
}
