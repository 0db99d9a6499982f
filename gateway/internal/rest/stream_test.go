package rest

import (
	"testing"
)

func TestEventHasTheIDOfItsMessage(t *testing.T) {
	t.Parallel()
	for data, want := range map[string]string{
		`{"id":7,"text":"x"}`:     "7",
		`{"text":"x","id":"a b"}`: "a b",
		`{"id":"a\nb"}`:           "",
		`{"id":{"x":1}}`:          "",
		`{"inner":{"id":3}}`:      "",
		`[{"id":3}]`:              "",
		`"id":`:                   "",
	} {
		if got := eventID([]byte(data)); got != want {
			t.Errorf("%s: %q, want %q", data, got, want)
		}
	}
}
