package entity_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// largeText differs in every byte from that of the previous balance.
func largeText(balance, size int) string { return strings.Repeat(strconv.Itoa(balance%10), size) }

// inspectWhileWriting inspects a state of the given size through a contact node. Between two parts, it rewrites the
// state and calls interfere. It returns the state's balance, which is 1 at the start.
func (h *harness) inspectWhileWriting(t *testing.T, size, maxBody int, interfere func()) int {
	h.actions["rewrite"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
		*a = Account{a.Balance + 1, map[string]int{largeText(a.Balance+1, size): 1}}
		return "", nil
	}
	n := h.Start("a", func(cfg *node.Config) { cfg.Limits.Transport.MaxBody = maxBody })
	h.mustDo(n, "k", "rewrite")
	c, err := client.Dial(t.Context(), n.Addr().String(), client.Config{Network: h.Network("client"), ContactOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	caller := &interruptedCaller{Caller: c, beforeSecond: func() { h.mustDo(n, "k", "rewrite"); interfere() }}
	d, err := h.kind.Inspect(t.Context(), caller, "k")
	if err != nil {
		t.Fatal(err)
	}
	var a Account
	if err := rpc.Decode(d.State, &a); err != nil || a.Log[largeText(a.Balance, size)] != 1 || caller.calls < 2 {
		t.Fatalf("a torn state of %d bytes in %d calls: %v", len(d.State), caller.calls, err)
	}
	return a.Balance
}

type interruptedCaller struct {
	rpc.Caller
	calls        int
	beforeSecond func()
}

func (c *interruptedCaller) Invoke(ctx context.Context, call *rpc.Call) error {
	if c.calls++; c.calls == 2 {
		c.beforeSecond()
	}
	return c.Caller.Invoke(ctx, call)
}

func TestInspectIsNotDisturbedByWrites(t *testing.T) {
	for maxBody, size := range map[int]int{4 << 20: store.MaxTxnSize - 4096, 1 << 10: 20_000} {
		testcluster.Run(t, func(t *testing.T) {
			if balance := newDurableHarness(t).inspectWhileWriting(t, size, maxBody, func() {}); balance != 1 {
				t.Errorf("got the balance %d; want that at the start", balance)
			}
		})
	}
}

func TestInspectStartsAgainIfOwnerHasLostReply(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		if balance := h.inspectWhileWriting(t, 200_000, 64<<10, func() { time.Sleep(time.Minute) }); balance != 2 {
			t.Errorf("got the balance %d; want the latest", balance)
		}
	})
}

// A durable entity is inspected after a restore.
func TestInspectRows(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		list, files := entity.NewList[string](h.kind, "list"), entity.NewMap[string](h.kind, "files")
		want := map[string][]string{}
		h.actions["fill"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (_ string, err error) {
			for i := range 1200 {
				_, failed := list.Push(ctx, "row")
				want["list"], err = append(want["list"], fmt.Sprint(i, "row")), errors.Join(err, failed)
			}
			for i, key := range []string{"a", "b", "ż"} {
				text := largeText(i, 600_000)
				want["files"], err = append(want["files"], key+text), errors.Join(err, files.Set(ctx, key, text))
			}
			want["list"] = want["list"][100:]
			return "", errors.Join(err, list.Trim(ctx, 1100))
		}
		small := func(cfg *node.Config) { cfg.Limits.Transport.MaxBody = 64 << 10 }
		n := h.Start("a", small)
		if h.mustDo(n, "k", "fill"); h.store != nil {
			h.Crash("a")
			h.migrate(t)
			n = h.Start("b", small)
		}
		d, err := h.kind.Inspect(t.Context(), n, "k")
		if err != nil || !slices.Equal(d.Collections, []entity.CollectionInfo{{Name: "files"}, {Name: "list", List: true, First: 100, Length: 1100}}) {
			t.Fatalf("got %+v, %v", d, err)
		}
		for _, c := range d.Collections {
			var got []string
			for row, err := range h.kind.InspectRows(t.Context(), n, "k", c.Name) {
				var value string
				if err := errors.Join(err, rpc.Decode(row.Value, &value)); err != nil {
					t.Fatal(err)
				}
				got = append(got, row.Key+value)
			}
			if !slices.Equal(got, want[c.Name]) {
				t.Errorf("%s has %d rows: %.10q", c.Name, len(got), got)
			}
		}
	})
}
