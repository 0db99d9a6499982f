package entity_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestListInspectDelete(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.define("set", func(ctx *entity.Context) error {
			return h.add.SetTimer(ctx, "interest", entity.Every(time.Minute), new(1))
		})
		var want []string
		for i := range 1001 { // two pages, none of them in memory
			want = append(want, fmt.Sprintf("b/%04d", i))
			h.put(t, want[i], 1, Account{Balance: i})
		}
		n := h.start("a")
		h.deposit(n, "c", 5)
		h.act(t, n, "c", "set")
		var got []string
		for e, err := range h.kind.List(t.Context(), n, "b/") {
			if got = append(got, e.Key); err != nil || e.Version == 0 {
				t.Fatal(e, err)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("listed %d keys; want %d in order", len(got), len(want))
		}

		var state Account
		details, err := h.kind.Inspect(t.Context(), n, "c")
		if err != nil || rpc.Decode(details.State, &state) != nil || state.Balance != 5 || len(details.Timers) != 1 || details.Timers[0].Schedule != "@every 1m0s" {
			t.Errorf("%+v, %v", details, err)
		}
		if err := h.kind.Delete(t.Context(), n, "c"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // the timer would create it again
		_, err = h.kind.Inspect(t.Context(), n, "c")
		wantError(t, err, rpc.NotFound, "does not exist")
	})
}

func TestExpire(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		n := h.start("a")
		for range 2 {
			h.deposit(n, "x", 1)
			time.Sleep(9 * time.Second)
		}
		h.put(t, "x", 1, Account{Balance: 2}) // by a node without the option
		time.Sleep(9 * time.Second)
		h.wantBalance(t, n, "x", 2) // a read does not extend it
		time.Sleep(1100 * time.Millisecond)
		if h.stored(t, "x").Version != 0 {
			t.Error("it has not expired")
		}
	}, entity.Expire(10*time.Second))
}

// An old version serves a key that a new version has written.
func TestOldVersionKeepsNewState(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		n := h.start("a")
		h.deposit(n, "x", 1) // its cache is now stale
		for _, c := range []struct {
			schema uint32
			state  map[string]any
			want   string
		}{
			{1, map[string]any{"Balance": 5, "Log": nil, "Owner": "alice"}, "has the field .Owner"},
			{1, map[string]any{"Balance": 5, "Enabled": false}, "has the field .Enabled"}, // it may be a pointer
			{2, map[string]any{"Balance": 5}, "has schema version 2"},
		} {
			h.put(t, "x", c.schema, c.state)
			before := h.stored(t, "x")
			_, err := h.add.Call(t.Context(), n, "x", new(1))
			wantError(t, err, rpc.Unavailable, c.want)
			if c.schema == 1 {
				h.wantBalance(t, n, "x", 5)
			}
			if after := h.stored(t, "x"); after.Version != before.Version || !bytes.Equal(after.State, before.State) {
				t.Errorf("%s: the state has changed", c.want)
			}
		}
		h.put(t, "x", 1, map[string]any{"Balance": 5, "Owner": nil}) // nothing is lost
		if got := h.deposit(n, "x", 1); got != 6 {
			t.Errorf("balance %d; want 6", got)
		}
	})
}

// inCents is a schema whose Balance is 100 times that of version 1.
func inCents() entity.Option {
	return entity.Schema(2, func(from uint32, state []byte) (*Account, error) {
		a := new(Account)
		if err := rpc.Decode(state, a); err != nil || from != 1 {
			return nil, errors.New("not an account")
		}
		a.Balance *= 100
		return a, nil
	})
}

func TestMigration(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.put(t, "x", 1, map[string]any{"Balance": 5, "Removed": true})
		h.put(t, "bad", 1, "text")
		n := h.start("a")
		h.wantBalance(t, n, "x", 500)
		if h.stored(t, "x").Schema != 1 {
			t.Error("a read has written")
		}
		h.deposit(n, "x", 1)
		_, err := h.add.Call(t.Context(), n, "bad", nil)
		wantError(t, err, rpc.Internal, "not an account")
		h.Crash("a")
		h.wantBalance(t, h.start("b"), "x", 501)
	}, inCents())
}

func TestMigrationInHandoff(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h, upgraded := newHarness(t), newHarness(t, inCents())
		h.deposit(h.start("old"), "x", 5)
		h.Setup = func(n *node.Node) { upgraded.serve(n) }
		n := h.start("new")
		if err := h.Stop("old"); err != nil {
			t.Fatal(err)
		}
		if got := h.deposit(n, "x", 1); got != 501 {
			t.Errorf("balance %d; want 501", got)
		}
	})
}

func TestOldCodeKeepsTheNewFieldsOfARow(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		type item struct {
			Qty  int
			Note string
		}
		newer, older := entity.NewMap[item](h.kind, "items"), entity.NewMap[struct{ Qty int }](h.kind, "items")
		h.define("write", func(ctx *entity.Context) error {
			return errors.Join(newer.Set(ctx, "a", item{1, "kept"}), newer.Set(ctx, "b", item{1, "dropped"}))
		})
		h.define("update", func(ctx *entity.Context) error {
			row, _, err := older.Get(ctx, "a")
			_, _, _ = older.Get(ctx, "b")
			row.Qty++
			return errors.Join(err, older.Set(ctx, "a", row), older.Delete(ctx, "b"), older.Set(ctx, "b", row))
		})
		h.define("check", func(ctx *entity.Context) error {
			rows, err := newer.Range(ctx, entity.Range{})
			if got := fmt.Sprint(rows); got != "[{a {2 kept}} {b {2 }}]" {
				t.Errorf("the rows are %s", got)
			}
			return err
		})
		n := h.start("a")
		for _, action := range []string{"write", "update", "check"} {
			h.mustDo(n, "x", action)
		}
	})
}
