package member

import (
	"slices"
	"testing"
)

func TestSnapshotLookup(t *testing.T) {
	s := Snapshot{Members: []Info{{Name: "a"}, {Name: "c", Boot: 3}}}
	if m, ok := s.Find("c"); !ok || m.Boot != 3 {
		t.Errorf("Find(c) = %+v, %v", m, ok)
	}
	if _, ok := s.Find("b"); ok || !slices.Equal(s.Names(), []string{"a", "c"}) {
		t.Errorf("Find(b) = %v, Names() = %v", ok, s.Names())
	}
}
