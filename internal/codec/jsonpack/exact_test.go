package jsonpack

import (
	"strings"
	"testing"
)

func TestExactFormKeepsTheBytes(t *testing.T) {
	for _, packed := range []string{"", "\xc1", "\xc4\x00", "\x91\xd4\x05\x00", strings.Repeat("\x91", 64) + "\x90"} {
		if back, err := FromExactJSON(ToExactJSON([]byte(packed))); err != nil || string(back) != packed {
			t.Errorf("%x became %x: %v", packed, back, err)
		}
	}
}

func TestMalformedTagsAreRefused(t *testing.T) {
	for _, text := range []string{`{"a":{"$raw":null}}`, `[{"$raw":""}]`, `[{"$raw":"AQI="}]`, `{"$time":null}`, `{"$float32":null}`} {
		if packed, err := FromExactJSON([]byte(text)); err == nil {
			t.Errorf("%s became %x", text, packed)
		}
	}
}
