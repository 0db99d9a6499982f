package runcmd

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/node"
)

const (
	mib = 1 << 20
	gib = 1 << 30
)

func TestParseMemoryLimit(t *testing.T) {
	for text, want := range map[string]int64{"256MiB": 256 * mib, "256Mi": 256 * mib, "1.5GiB": 1536 * mib, "2GB": 2e9, "67108864": 64 * mib} {
		if got, err := ParseMemoryLimit(text); got != want || err != nil {
			t.Errorf("%s: %d, %v; want %d", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"256": "only 256 B", "0": "at least 64MiB", "63MiB": "at least 64MiB",
		"-1GiB": "such as", "lots": "such as", "": "such as", "50%": "such as", "17TiB": "such as", "99999EiB": "such as",
	} {
		if _, err := ParseMemoryLimit(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", text, err, want)
		}
	}
}

func TestMemoryLimitPrecedence(t *testing.T) {
	for _, c := range []struct {
		sources memorySources
		want    int64
		source  string
	}{
		{memorySources{setting: 3 * gib, goLimit: gib, cgroup: 4 * gib}, 3 * gib, "--memory-limit"},
		{memorySources{goLimit: gib, cgroup: 4 * gib, machine: 8 * gib}, gib, "GOMEMLIMIT"},
		{memorySources{cgroup: 4 * gib, machine: 8 * gib}, 2 * gib, "half of the cgroup's limit"},
		{memorySources{cgroup: 16 * gib, machine: 8 * gib}, 4 * gib, "half of the machine's memory"},
		{memorySources{machine: 8 * gib}, 4 * gib, "half of the machine's memory"},
		{memorySources{cgroup: 100 * mib}, minMemoryLimit, "half of the cgroup's limit"},
		{memorySources{}, node.DefaultMemory, "the default"},
	} {
		if got, source := c.sources.limit(); got != c.want || source != c.source {
			t.Errorf("%+v: %d from %s; want %d from %s", c.sources, got, source, c.want, c.source)
		}
	}
}

func TestGoLimitFollowsUnlessItIsSet(t *testing.T) {
	const goLimit = 5 * gib
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(goLimit))
	for variable, want := range map[string]int64{"": 3 * gib, "5GiB": goLimit} {
		t.Setenv("GOMEMLIMIT", variable)
		_, undo := limitMemory(&node.Config{Limits: node.Limits{Memory: 3 * gib}})
		if got := debug.SetMemoryLimit(-1); got != want {
			t.Errorf("GOMEMLIMIT=%s: the runtime's limit is %d; want %d", variable, got, want)
		}
		undo()
	}
}

func TestBallastHasItsSizeOnlyIfTheLimitCanSpareIt(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for limit, want := range map[int64]int{512 * mib: 32 * mib, 511 * mib: 0} {
		debug.SetMemoryLimit(limit)
		got := 0
		for _, piece := range newBallast() {
			got += len(piece)
		}
		if got != want {
			t.Errorf("with a limit of %d MiB, the ballast has %d bytes; want %d", limit/mib, got, want)
		}
	}
}
