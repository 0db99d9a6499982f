package entity_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/queue"
	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// endUser makes a user's calls through a node, as a gateway does.
type endUser struct {
	*node.Node
	sub string
}

func (u endUser) identity() rpc.Identity {
	return rpc.Identity{Name: u.sub, Role: rpc.RoleUser, Claims: `{"plan": "pro"}`, Connection: "c1"}
}

func (u endUser) Invoke(ctx context.Context, call *rpc.Call) error {
	call.For = new(u.identity())
	return u.Node.Invoke(ctx, call)
}

// admitUsers also defines the action "whoami", which replies with the caller and the call's id.
func (h *teller) admitUsers() {
	for _, n := range h.Nodes() {
		if err := n.SetPolicy(node.Rule{Users: true, Send: true, Methods: []string{"account.Do", "account.Add", "account.Pay"}, Claims: map[string]string{"plan": "pro"}, Keys: []string{"*"}}); err != nil {
			h.t.Fatal(err)
		}
	}
	h.actions["whoami"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
		a.Balance++
		return fmt.Sprintf("%#v%s", ctx.Caller(), ctx.CallID()), nil
	}
}

// callIDIn checks that a reply of "whoami" names u, and returns its call id.
func (u endUser) callIDIn(t *testing.T, reply *string, err error) string {
	t.Helper()
	if err != nil {
		t.Fatalf("%s has no result of their own: %v", u.sub, err)
	}
	id, ok := strings.CutPrefix(*reply, fmt.Sprintf("%#v", u.identity()))
	if !ok {
		t.Fatalf("%s has no result of their own: %s", u.sub, *reply)
	}
	return id
}

// Two of the users have the names of a node and of its app. Calls to h.key are forwarded.
func TestEachUserHasTheirOwnIDs(t *testing.T) {
	runDeploy(t, func(t *testing.T, h *deploy) {
		h.admitUsers()
		ctx, req, generated := t.Context(), new("whoami"), callid.New(time.Now().Add(time.Minute))
		for _, key := range []string{ownedKey(h.b, "k"), h.key} {
			seen := map[string]bool{}
			for _, call := range []func(rpc.Caller) (*string, error){
				func(c rpc.Caller) (*string, error) {
					return h.do.Call(ctx, c, key, req, rpc.WithMetadata(callid.Metadata, generated.String()))
				},
				func(c rpc.Caller) (*string, error) { return h.do.Call(ctx, c, key, req, rpc.IdempotencyKey("same")) },
				func(c rpc.Caller) (*string, error) {
					if _, err := h.do.Send(ctx, c, key, req, rpc.IdempotencyKey(key)); err != nil {
						return nil, err
					}
					return h.do.Await(ctx, c, key)
				},
			} {
				if _, err := call(h.a); err != nil {
					t.Fatal(err)
				}
				for _, n := range h.Nodes() {
					for _, u := range []endUser{{n, "alice"}, {n, "a"}, {n, "app@a"}} {
						reply, err := call(u)
						seen[u.callIDIn(t, reply, err)] = true
					}
				}
			}
			if h.wantBalance(t, h.b, key, 3*4); len(seen) != 3*3 {
				t.Errorf("%d call ids; want one for each user and kind of id", len(seen))
			}
		}
		if err := h.a.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := h.do.Call(ctx, endUser{h.b, "alice"}, h.key, req, rpc.IdempotencyKey("same")); err != nil {
			t.Error(err)
		}
		h.wantBalance(t, h.b, h.key, 3*4) // the id is the same without forwarding
	})
}

func TestParticipantsSeeTheUser(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.admitUsers()
		alice, other := endUser{h.c, "alice"}, ownedKey(h.b, "k")
		var reply *string
		h.define("ask", func(ctx *entity.Context) (err error) {
			reply, err = h.do.Call(ctx, nil, other, new("whoami"))
			return err
		})
		_, err := h.pay.Call(t.Context(), alice, ownedKey(h.a, "k"), &payment{To: []string{other}, Then: "ask"})
		alice.callIDIn(t, reply, err)
	})
}

func TestUsersSeeOnlyTheirOwnMessages(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.admitUsers()
		ctx, bob := t.Context(), endUser{h.a, "bob"}
		ofAlice, err1 := h.add.Send(ctx, endUser{h.a, "alice"}, "k", new(1), rpc.After(time.Second))
		page, err2 := queue.New(h.a).List(ctx, queue.Query{State: queue.Pending})
		ofNode, err3 := h.add.Send(ctx, h.a, "k", new(1))
		if err := errors.Join(err1, err2, err3); err != nil {
			t.Fatal(err)
		}
		stored := page.Messages[0].ID
		for _, id := range []string{ofAlice, ofNode, stored} {
			_, err := h.add.Await(ctx, bob, id)
			wantError(t, err, rpc.NotFound, "no message")
		}
		_, err := queue.New(bob).List(ctx, queue.Query{State: queue.Pending})
		wantError(t, err, rpc.PermissionDenied, "requires the role read")
		_, err = h.add.Send(ctx, h.a, "k", new(1), rpc.IdempotencyKey(stored))
		wantError(t, err, rpc.InvalidArgument, "reserved")
	})
}

func TestMessagesOfAUserAreLimited(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.admitUsers()
		send := func(sub string, id int, action string, delay time.Duration) error {
			_, err := h.do.Send(t.Context(), h.a, "k", &action, rpc.IdempotencyKey(fmt.Sprint(id)), rpc.After(delay), rpc.OnBehalf(endUser{sub: sub}.identity()))
			return err
		}
		accepted := func(from, to int) (n int) {
			results := make(chan error)
			for id := from; id < to; id++ {
				go func() { results <- send("alice", id, "", time.Hour) }()
			}
			for range to - from {
				if err := <-results; err == nil {
					n++
				} else {
					wantError(t, err, rpc.ResourceExhausted, "100 messages")
				}
			}
			return n
		}
		wantError(t, send("alice", 0, strings.Repeat("x", 64<<10), 0), rpc.InvalidArgument, "65536 bytes")
		wantError(t, send("alice", 0, "", 31*24*time.Hour), rpc.InvalidArgument, "delay")
		if err := errors.Join(send("alice", 0, "fail", 0), send("alice", 1, "", 10*time.Second)); err != nil {
			t.Fatal(err)
		}
		if n := accepted(2, 120); n != 98 {
			t.Errorf("%d messages accepted beside a dead and a pending one; want 98", n)
		}
		time.Sleep(12 * time.Second)
		if n := accepted(120, 125); n != 1 {
			t.Errorf("%d messages accepted after one delivery", n)
		}
		if err := errors.Join(send("alice", 0, "fail", 0), send("alice", 1, "", 0), send("bob", 2, "", 0)); err != nil {
			t.Errorf("a duplicate, or another user's message: %v", err)
		}
	})
}
