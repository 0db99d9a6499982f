package delivery

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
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
	var invented []string
	for i := range 2 * maxKindLabels {
		invented = append(invented, fmt.Sprint("kind", i))
	}
	if labels, kinds := g.byLabel(backlogOf(invented...)); len(labels) != maxKindLabels+1 || kinds[otherKinds].due != 2*(maxKindLabels+2) {
		t.Errorf("%d labels, and the others have %+v", len(labels), kinds[otherKinds])
	}

	_, kinds := g.byLabel(backlogOf("cart", "late"))
	for label, want := range map[string]labelBacklog{"cart": {2, time.Second}, "late": {2, 2 * time.Second}, otherKinds: {}} {
		if kinds[label] != want {
			t.Errorf("%s: got %+v, want %+v", label, kinds[label], want)
		}
	}
}
