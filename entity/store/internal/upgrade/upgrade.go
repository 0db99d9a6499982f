// Package upgrade runs the migration of a database on behalf of the calls that need it.
package upgrade

import (
	"context"
	"fmt"

	"golang.org/x/sync/singleflight"
)

// Runner runs one migration at a time. The zero value is ready for use.
type Runner struct {
	running singleflight.Group
}

// Await starts migrate unless it is running, and returns its result. If ctx ends first, the migration goes on, because
// building an index may take longer than any call waits.
func (r *Runner) Await(ctx context.Context, migrate func() error) error {
	select {
	case result := <-r.running.DoChan("", func() (any, error) { return nil, migrate() }):
		return result.Err
	case <-ctx.Done():
		return fmt.Errorf("the store is being migrated from an earlier release: %w", ctx.Err())
	}
}
