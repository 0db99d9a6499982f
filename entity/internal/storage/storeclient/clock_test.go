package storeclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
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

// slowReplies delays the replies of a store, as a commit does that waits for a disk.
type slowReplies struct {
	store.Store
	delay time.Duration
	skew  time.Duration // is added to store time
}

func (s *slowReplies) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	values, err := s.Store.Load(ctx, reads)
	for i := range values {
		values[i].Now = values[i].Now.Add(s.skew)
	}
	time.Sleep(s.delay)
	return values, err
}

// A workflow's sleep ends at Now plus its duration. If Now lagged at its start, it would end early.
func TestOnlyTheStoreSetsItsTimeBack(t *testing.T) {
	for name, test := range map[string]struct {
		later   slowReplies
		wantLag time.Duration
	}{
		"a slow reply":         {slowReplies{delay: time.Second}, time.Millisecond}, // for the drift in that second
		"store time goes back": {slowReplies{delay: time.Millisecond, skew: -time.Second}, time.Second + time.Millisecond},
	} {
		for path, read := range map[string]func(*testing.T, *Client) error{
			"Load":    func(t *testing.T, c *Client) error { _, err := c.Load(t.Context(), sysrecord.Clock.Read()); return err },
			"Inspect": func(t *testing.T, c *Client) error { _, _, err := c.Inspect(t.Context()); return err },
		} {
			t.Run(name+"/"+path, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := &slowReplies{Store: store.NewMemory()}
					c := New(t.Context(), s, zerolog.Nop())
					firstErr := read(t, c)
					s.delay = test.later.delay
					s.skew = test.later.skew
					if err := errors.Join(firstErr, read(t, c)); err != nil {
						t.Fatal(err)
					}
					if lag := time.Since(c.Now()); lag != test.wantLag {
						t.Errorf("the estimate lags by %v; want %v", lag, test.wantLag)
					}
				})
			})
		}
	}
}
