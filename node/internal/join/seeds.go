package join

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/meshnode/meshnode/node/internal/guard"
)

// FindSeeds is node.Config.FindSeeds.
type FindSeeds = func(context.Context) ([]string, error)

// GuardFindSeeds wraps find, unless it is nil. The result returns when its context is done, converts panics to errors,
// and never runs find twice at once.
func GuardFindSeeds(g *guard.Guard, find FindSeeds) FindSeeds {
	if find == nil {
		return nil
	}
	var isRunning atomic.Bool
	return func(ctx context.Context) ([]string, error) {
		if !isRunning.CompareAndSwap(false, true) {
			return nil, errors.New("its previous call has not returned")
		}
		var seeds []string
		err := g.RunUntil(ctx, "FindSeeds", func() error {
			defer isRunning.Store(false)
			found, err := find(ctx)
			seeds = slices.Clone(found)
			return err
		})
		if err != nil {
			return nil, err
		}
		return seeds, nil
	}
}
