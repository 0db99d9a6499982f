package bugs

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var addNote = rpc.NewMethod[uint64, struct{}]("notes.Add")

// serveNotes writes in batches, and flushes when its node is done. The bug: it acknowledges a note before its batch is stored.
func serveNotes(n *node.Node, table map[uint64]bool) {
	waiting := map[uint64]chan struct{}{}
	addNote.Handle(n, func(ctx context.Context, note *uint64) (*struct{}, error) {
		stored := make(chan struct{})
		locked(func() { waiting[*note] = stored })
		if !fixed {
			return nil, nil
		}
		select {
		case <-stored:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	})
	flush := func() {
		var batch []uint64
		locked(func() { batch = slices.Collect(maps.Keys(waiting)) })
		err := transaction(context.Background(), n, func() {
			for _, note := range batch {
				table[note] = true
			}
		})
		if err != nil {
			return // The next flush tries again.
		}
		locked(func() {
			for _, note := range batch {
				close(waiting[note])
				delete(waiting, note)
			}
		})
	}
	go func() {
		defer flush()
		for {
			select {
			case <-time.After(200 * time.Millisecond):
				flush()
			case <-n.Done():
				return
			}
		}
	}()
}

func TestWriteBehind(t *testing.T) {
	table := map[uint64]bool{}
	sim.Test(t, withDatabase(func(n *node.Node) { serveNotes(n, table) }), func(t *testing.T, c *sim.Cluster) {
		var acknowledged []uint64
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			note := r.Uint64()
			if _, err := addNote.Call(ctx, n, &note, rpc.Key(randomKey(r))); err == nil {
				locked(func() { acknowledged = append(acknowledged, note) })
			}
		})
		inspect(t, c, func() {
			if lost := slices.DeleteFunc(acknowledged, func(note uint64) bool { return table[note] }); len(lost) > 0 {
				t.Errorf("%d acknowledged notes are not stored", len(lost))
			}
		})
	})
}
