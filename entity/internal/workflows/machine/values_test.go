package machine

import (
	"testing"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
)

func TestDigestIgnoresOrderAndTheFormOfNumbers(t *testing.T) {
	digest := func(text string) string {
		value, _ := jsonpack.FromJSON([]byte(text))
		return Digest(value)
	}
	const stored = "6123f5845e9e4a4312b96f14533ca629" // Journals have it, so it must never change.
	for text, isSame := range map[string]bool{
		`{"x":1,"y":[2.0,0.5]}`: true, `{"y":[2,5e-1],"x":1.0}`: true, `{"x":"1","y":[2,0.5]}`: false, `{"x":1,"y":[0.5,2]}`: false,
	} {
		if got := digest(text); (got == stored) != isSame {
			t.Errorf("%s has the digest %s", text, got)
		}
	}
	if digest("9007199254740993") == digest("9007199254740992") {
		t.Error("two large integers have one digest")
	}
}
