package storeclient

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/store"
)

func TestNodeThatMissesARestoreSeesNoJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const step = 24 * time.Hour
		ctx, s := t.Context(), store.NewMemory()
		c := New(ctx, s, zerolog.Nop())
		_, _, inspectErr := c.Inspect(ctx)
		clock := Clock{Offset: -step, Shift: step, Restored: time.Now().Add(step)}
		_, commitErr := s.Commit(ctx, []store.Txn{clock.Txn()})
		advanceErr := s.Advance(ctx, clock.Restored)
		_, loadErr := c.Load(ctx, store.Read{Entity: store.EntityID{Kind: "kind"}})
		if err := errors.Join(inspectErr, commitErr, advanceErr, loadErr); err != nil {
			t.Fatal(err)
		}
		if data := c.DataTime(c.Now()); !data.Equal(time.Now()) || !c.Wall().Equal(time.Now()) {
			t.Errorf("data time is %v, and wall time %v; want %v", data, c.Wall(), time.Now())
		}
	})
}
