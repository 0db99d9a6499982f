//go:build long

package main

import (
	"path/filepath"
	"strings"
	"testing"
)

// The fuzzer's processes find a planted bug. The file that it writes breaks the same invariant.
func TestSimFuzz(t *testing.T) {
	t.Setenv(actAsProgram, "yes")
	file := filepath.Join(t.TempDir(), "found.yaml")
	r := program(t, "", "sim", "fuzz", "--runs", "50", "--seed", "6", "--workers", "1", "--plant", "serve-foreign", "--out", file, "-o", "json")
	found := decoded[fuzzJSON](t, r.out)
	if r.status != exitFailure || found.Faults > 5 || len(found.Broken) == 0 || found.Broken[0].Invariant != "ownership" {
		t.Fatalf("status %d, %+v %s", r.status, found, r.errOut)
	}
	// Goroutines take turns differently in each run, so the smallest scenario does not break every
	// time.
	var again result
	for range 10 {
		if again = program(t, "", "sim", file); again.status != 0 {
			break
		}
	}
	if again.status != exitFailure || !strings.Contains(again.out, "BROKEN ownership") {
		t.Errorf("status %d\n%s%s", again.status, again.out, again.errOut)
	}
}
