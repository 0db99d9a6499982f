package main

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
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

func TestQuickChangesOnlyDefaults(t *testing.T) {
	for args, want := range map[string]options{
		"--rounds 2":         {rounds: 2, window: time.Minute},
		"--quick":            {rounds: 1, window: time.Second, quick: true},
		"--rounds 2 --quick": {rounds: 2, window: time.Second, quick: true},
		"--quick --time 1h":  {rounds: 1, window: time.Hour, quick: true},
	} {
		var got options
		record := func(_ context.Context, o options, _, _ io.Writer) error {
			got = o
			return nil
		}
		cmd := comparison{name: "test", rounds: 5, window: time.Minute, quickWindow: time.Second, run: record}.command()
		cmd.SetArgs(strings.Fields(args))
		if err := cmd.Execute(); err != nil || got != want {
			t.Errorf("%s: got %+v, %v; want %+v", args, got, err, want)
		}
	}
}

func TestSelectionKeepsTheOrderOfItsNames(t *testing.T) {
	s := selectAll("a", "b", "c", "d")
	for _, text := range []string{"d,b", "a"} {
		if err := s.Set(text); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{"a", "b", "d"}; !slices.Equal(s.names, want) {
		t.Errorf("got %v, want %v", s.names, want)
	}
}
