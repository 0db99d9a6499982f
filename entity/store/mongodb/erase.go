package mongodb

import (
	"context"
	"errors"

	"github.com/meshnode/meshnode/entity/store"
)

// EraseResults implements store.Store.
func (s *Store) EraseResults(ctx context.Context, results []store.ResultID) error {
	ids := make([]docID, len(results))
	for i, r := range results {
		ids[i] = idOf(r.Entity, typeResult, r.Call)
	}
	erase := func(ctx context.Context) error {
		w := newWorkset()
		if err := w.read(ctx, s, ids); err != nil {
			return err
		}
		for _, id := range ids {
			if old := w.docs[id]; old != nil {
				w.put(id).Expires = old.Expires
			}
		}
		return w.flush(ctx, s)
	}
	return s.call(ctx, func(ctx context.Context) error {
		for attempt := 1; ; attempt++ {
			err := s.transact(ctx, erase)
			if !errors.Is(err, errLocked) || !backOff(ctx, attempt) {
				return err
			}
		}
	})
}
