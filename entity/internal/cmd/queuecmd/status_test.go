package queuecmd

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/queue"
)

func TestKindsAreListedByLongestWait(t *testing.T) {
	now := time.Now()
	lines := kindLines(&queue.Status{Now: now, Kinds: []queue.KindStatus{
		{Kind: "cart", Due: 3, Oldest: now.Add(-2 * time.Second)},
		{Kind: "mail", Due: 10_000, Oldest: now.Add(-40 * time.Second)},
	}})
	for i, line := range lines {
		lines[i] = strings.Join(strings.Fields(line), " ")
	}
	if want := []string{"", "KIND DUE LONGEST WAIT", "mail 10,000 or more 40.00 s", "cart 3 2.00 s"}; !slices.Equal(lines, want) {
		t.Errorf("got %q, want %q", lines, want)
	}
}
