package membership

import (
	"encoding/base64"
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestParseKey(t *testing.T) {
	for _, size := range []int{16, 24, 32} {
		key := make([]byte, size)
		for i := range key {
			key[i] = byte(255 - i)
		}
		for _, enc := range []*base64.Encoding{base64.StdEncoding, base64.RawStdEncoding, base64.URLEncoding, base64.RawURLEncoding} {
			got, err := ParseKey(" " + enc.EncodeToString(key) + "\n")
			if err != nil || !slices.Equal(got, key) {
				t.Errorf("%d bytes: got %x, %v", size, got, err)
			}
		}
	}
	for text, problem := range map[string]string{
		"":                         "it is empty",
		"  \n":                     "it is empty",
		"not base64!":              "11 characters that are not base64",
		"c2hvcnQ=":                 "it has 5 bytes, want 16, 24 or 32",
		strings.Repeat("A", 48):    "it has 36 bytes, want 16, 24 or 32",
		"AAAAAAAAAAAAAAAAAAAAAB==": "not base64", // bits beyond the last byte
	} {
		if _, err := ParseKey(text); !errors.Is(err, ErrKey) || !strings.Contains(err.Error(), problem) {
			t.Errorf("%q: got %v, want %q", text, err, problem)
		}
	}
	key := GenerateKey()
	if got, err := ParseKey(FormatKey(key)); err != nil || !slices.Equal(got, key) || len(key) != keySize {
		t.Errorf("generated key: %x, %v", got, err)
	}
	if slices.Equal(key, GenerateKey()) {
		t.Error("two generated keys are the same")
	}
}
