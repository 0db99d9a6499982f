package main

import (
	"io"
	"strings"
	"testing"
)

func TestFlagsRefused(t *testing.T) {
	for command, want := range map[string]string{
		"calls --callers 0":   "--callers: 0 is not between",
		"calls --rounds -1":   "--rounds: at least 1",
		"calls --time 1ms":    "--time: at least",
		"calls --peers corba": `unknown name "corba"`,
		"calls --output xml":  "neither text nor json",
		"calls more":          `unknown command "more"`,
		"more":                `unknown command "more"`,
		"calls --stored 5":    "unknown flag: --stored",
	} {
		err := run(t.Context(), strings.Fields(command), io.Discard, io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", command, err, want)
		}
	}
}
