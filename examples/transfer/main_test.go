package main

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/outbox"
)

// TestRun runs the example twice on the same directories. The accounts persist, run returns only
// when the balances add up, and no call is left pending.
func TestRun(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	o := options{data: t.TempDir(), nodes: 2, transfers: 9}
	o.cfg.Table.Partitions, o.cfg.Profile = 64, membership.Local
	for range 2 {
		if err := o.run(ctx); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"node-1", "node-2"} {
		box, err := outbox.Open(o.data+"/"+name, outbox.Config{ReadOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		if s := box.Status(); s.Pending != 0 || s.Done == 0 {
			t.Errorf("%s: %+v", name, s)
		}
		if err := box.Close(); err != nil {
			t.Error(err)
		}
	}
}
