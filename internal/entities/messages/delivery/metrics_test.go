package delivery

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/store"
)

func TestBacklogLabelsAreBounded(t *testing.T) {
	var g backlogGauges
	now := time.Now()
	backlogOf := func(kinds ...string) *store.Backlog {
		b := &store.Backlog{Now: now}
		for i, kind := range kinds {
			b.Kinds = append(b.Kinds, store.KindBacklog{Kind: kind, Due: 2, Oldest: now.Add(-time.Duration(i+1) * time.Second)})
		}
		return b
	}
	if labels, _ := g.byLabel(backlogOf("cart", "\xfe", "\xff")); !slices.Equal(labels, []string{"cart", otherKinds, "\uFFFD"}) {
		t.Errorf("the labels are %q", labels)
	}
	for i := range 2 * maxKindLabels {
		g.byLabel(backlogOf(fmt.Sprint("kind", i)))
	}

	labels, kinds := g.byLabel(backlogOf("cart", "late", "later"))
	if len(labels) != maxKindLabels+1 || !slices.Contains(labels, "kind0") {
		t.Errorf("%d labels: %q", len(labels), labels)
	}
	for label, want := range map[string]labelBacklog{"cart": {2, time.Second}, otherKinds: {4, 3 * time.Second}, "kind0": {}} {
		if kinds[label] != want {
			t.Errorf("%s: got %+v, want %+v", label, kinds[label], want)
		}
	}
}
