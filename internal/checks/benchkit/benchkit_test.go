package benchkit

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestQuickChangesOnlyDefaults(t *testing.T) {
	for args, want := range map[string]Options{
		"--rounds 2":         {Rounds: 2, Window: time.Minute},
		"--quick":            {Rounds: 1, Window: time.Second, Quick: true},
		"--rounds 2 --quick": {Rounds: 2, Window: time.Second, Quick: true},
		"--quick --time 1h":  {Rounds: 1, Window: time.Hour, Quick: true},
	} {
		var got Options
		record := func(_ context.Context, o Options, _, _ io.Writer) error {
			got = o
			return nil
		}
		cmd := Comparison{Name: "test", Rounds: 5, Window: time.Minute, QuickWindow: time.Second, Run: record}.Command()
		cmd.SetArgs(strings.Fields(args))
		if err := cmd.Execute(); err != nil || got != want {
			t.Errorf("%s: got %+v, %v; want %+v", args, got, err, want)
		}
	}
}

func TestSelectionKeepsTheOrderOfItsNames(t *testing.T) {
	s := SelectAll("a", "b", "c", "d")
	for _, text := range []string{"d,b", "a"} {
		if err := s.Set(text); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{"a", "b", "d"}; !slices.Equal(s.Names, want) {
		t.Errorf("got %v, want %v", s.Names, want)
	}
}

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		values []float64
		want   float64
	}{
		{nil, 0},
		{[]float64{3}, 3},
		{[]float64{9, 1}, 5},
		{[]float64{9, 1, 2}, 2},
		{[]float64{4, 1, 3, 2}, 2.5},
	} {
		if got := Median(slices.Clone(c.values)); got != c.want {
			t.Errorf("median of %v: %v, want %v", c.values, got, c.want)
		}
	}
}
