package main

import (
	"strings"
	"testing"
)

// The errors of call say in JSON whether the call was provably not executed. Those of other
// commands do not.
func testNotExecuted(t *testing.T) {
	for args, want := range map[string]any{
		"call no.Such --any":                          true,
		"call test.Who --peer nobody":                 true,
		"call test.Who @no-such-file --any":           true,
		"call test.Who --any --addr 127.0.0.1:1":      true,
		"call test.Who --key a --durable":             true, // the node has no outbox
		"call test.Who -k a --durable -a 127.0.0.1:1": true,
		"call test.Picky --peer n2":                   false,
		"call test.Picky --all":                       false,
		"call no.Such --all":                          true,
		"members --addr 127.0.0.1:1":                  nil,
	} {
		r := program(t, "", strings.Fields(args+" -o json")...)
		if got := decoded[map[string]map[string]any](t, r.errOut)["error"]["not_executed"]; got != want {
			t.Errorf("%s: %s; want not_executed %v", args, r.errOut, want)
		}
	}
	for method, want := range map[string]bool{"no.Such": true, "test.Picky": false} {
		r := program(t, "", "call", method, "--all", "-o", "json")
		if answers := decoded[[]struct{ Error map[string]any }](t, r.out); answers[1].Error["not_executed"] != want {
			t.Errorf("%s --all: %s; want not_executed %v", method, r.out, want)
		}
	}
}
