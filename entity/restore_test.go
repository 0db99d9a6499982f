package entity_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// migrate restores a backup of the harness's store into a new one, which later nodes use.
func (h *harness) migrate(t *testing.T) {
	t.Helper()
	var file bytes.Buffer
	if err := backup.Write(t.Context(), h.store, &file); err != nil {
		t.Fatal(err)
	}
	summary, err := backup.Verify(bytes.NewReader(file.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	h.store = store.NewMemory()
	if _, err := backup.Restore(t.Context(), h.store, &file, summary, false); err != nil {
		t.Fatal(err)
	}
}

// The new store numbers its messages from 1 again, and holds the results of the earlier ticks' calls.
func TestCallsOfTimerAreAppliedAfterRestore(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.actions["start"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			return "", h.do.SetTimer(ctx, "rent", entity.Every(time.Minute), new("pay"))
		}
		h.actions["pay"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			a.Balance--
			_, err := h.add.Call(ctx, n, "payee", new(1), rpc.Independent(), rpc.IdempotencyKey(ctx.CallID()))
			return "", err
		}
		h.mustDo(h.start("a"), "payer", "start")
		time.Sleep(3*time.Minute + 10*time.Second)
		h.Crash("a")
		h.migrate(t)
		b := h.start("b")
		time.Sleep(3 * time.Minute)
		h.wantBalance(t, b, "payer", -6)
		h.wantBalance(t, b, "payee", 6)
	})
}

func TestCallOfPendingMessageIsNotRepeatedAfterRestore(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.actions["start"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			_, first := h.add.Send(ctx, nil, "other", new(1)) // so that the restore renumbers the second
			_, second := h.do.Send(ctx, nil, "payer", new("pay"))
			return "", errors.Join(first, second)
		}
		h.actions["pay"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			a.Balance--
			_, err := h.add.Call(ctx, n, "payee", new(1), rpc.Independent(), rpc.IdempotencyKey(ctx.CallID()))
			if n.Name() == "a" {
				err = rpc.Errorf(rpc.Unavailable, "later")
			}
			return "", err
		}
		h.mustDo(h.start("a"), "sender", "start")
		time.Sleep(3 * time.Second)
		h.Crash("a")
		h.migrate(t)
		b := h.start("b")
		time.Sleep(time.Minute)
		h.wantBalance(t, b, "payer", -1)
		h.wantBalance(t, b, "payee", 1)
	})
}
