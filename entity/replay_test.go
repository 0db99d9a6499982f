package entity_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// listen subscribes for a second, and returns the events and gaps, and the id of the last notice.
func (r *room) listen(c rpc.Caller, after string) (got, last string) {
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
	defer cancel()
	var all []string
	for notice, err := range r.events.Subscribe(ctx, c, r.key, after) {
		switch {
		case err != nil:
			return strings.Join(all, " "), last
		case notice.Event != nil:
			all = append(all, fmt.Sprint(*notice.Event))
		case notice.Gap:
			all = append(all, "gap")
		}
		last = notice.ID
	}
	return strings.Join(all, " "), last
}

func TestUserReplaysOnlyWhatAuthorizeHasPermitted(t *testing.T) {
	forBothRooms(t, func(t *testing.T, r *room) {
		r.actions["whisper"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			return "", r.events.Emit(ctx, new(any("secret")))
		}
		want := func(c rpc.Caller, after, want string) (last string) {
			t.Helper()
			got, last := r.listen(c, after)
			if got != want {
				t.Errorf("got %q; want %q", got, want)
			}
			return last
		}
		whileBanned := func(balance int) {
			r.deposit(r.a, r.key, banned-balance)
			r.mustDo(r.a, r.key, "announce")
			r.mustDo(r.a, r.key, "whisper")
			time.Sleep(100 * time.Millisecond)
			r.deposit(r.a, r.key, balance-banned)
		}
		whileBanned(0)
		last := want(asUser(r.a, "bob", ""), "0-0", "gap gap")

		r.mustDo(r.a, r.key, "count")
		time.Sleep(30 * time.Second)
		last = want(asUser(r.c, "bob", ""), last, "1")
		want(asUser(r.c, "bob", ""), "0-0", "gap gap 1")

		whileBanned(1)
		want(asUser(r.a, "bob", ""), last, "gap gap")
		want(r.a, "0-0", "-1 secret 1 -1 secret")
	})
}

func TestNextOwnerReplaysOnlyTheCurrentVersion(t *testing.T) {
	forBothRooms(t, func(t *testing.T, r *room) {
		bob := r.subscribe(asUser(r.a, "bob", ""), r.key, "")
		r.Freeze("a")
		_ = r.Stop("b")
		r.mustDo(r.c, r.key, "count")
		r.Resume("a")
		time.Sleep(20 * time.Second)
		bob.expect("open:0 1=1")
	})
}

func TestNextOwnerHidesTheEventsOfABanThatItHasNotSeen(t *testing.T) {
	forBothRooms(t, func(t *testing.T, r *room) {
		bob := r.subscribe(asUser(r.a, "bob", ""), r.key, "")
		r.Freeze("a")
		_ = r.Stop("b")
		r.deposit(r.c, r.key, banned)
		r.mustDo(r.c, r.key, "announce")
		r.deposit(r.c, r.key, -banned)
		r.Resume("a")
		time.Sleep(20 * time.Second)
		bob.expect("open:0 gap(1):1")
	})
}
