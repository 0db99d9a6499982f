package filestore

import (
	"errors"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/entity"
)

var _ entity.Store = Dir("")

// Among concurrent writers, exactly one replaces each version.
func TestVersions(t *testing.T) {
	d, ctx := Dir(t.TempDir()), t.Context()
	if state, version, err := d.Load(ctx, "cart", "a/b"); state != nil || version != 0 || err != nil {
		t.Fatalf("%q, %d, %v", state, version, err)
	}
	var mu sync.Mutex
	saved := map[uint64]int{}
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			for range 50 {
				_, version, err := d.Load(ctx, "cart", "a/b")
				if err != nil {
					t.Error(err)
					return
				}
				next, err := d.Save(ctx, "cart", "a/b", []byte("x"), version)
				if errors.Is(err, entity.ErrConflict) {
					continue
				}
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				saved[next]++
				mu.Unlock()
			}
		})
	}
	writers.Wait()
	_, last, err := d.Load(ctx, "cart", "a/b")
	if err != nil || int(last) != len(saved) {
		t.Errorf("version %d after %d changes, %v", last, len(saved), err)
	}
	for version, times := range saved {
		if times != 1 {
			t.Errorf("version %d was saved %d times", version, times)
		}
	}
	if _, err := d.Save(ctx, "cart", "a/b", nil, last); err != nil {
		t.Error(err)
	}
	if state, _, err := d.Load(ctx, "cart", "a/b"); state != nil || err != nil {
		t.Errorf("after its removal: %q, %v", state, err)
	}
}
