package entity_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// The balances at which Authorize does not admit bob.
const banned, failing, panicking = -1, -2, -3

func serveAuthorize(h *harness) {
	entity.NewQuery[entity.Access, bool](h.kind, "Authorize").Handle(h.host, func(ctx *entity.Context, a *Account, _ *entity.Access) (*bool, error) {
		switch {
		case ctx.Caller().Claim("org") != "bob.org":
			return new(ctx.Caller().Role == rpc.RoleUser), nil
		case a.Balance == failing:
			return new(true), rpc.Errorf(rpc.Unavailable, "later")
		case a.Balance == panicking:
			panic("secret")
		}
		return new(a.Balance != banned), nil
	})
}

func TestEventsReachOnlyTheirAudience(t *testing.T) {
	forBothRooms(t, func(t *testing.T, r *room) {
		r.actions["address"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (_ string, err error) {
			for _, empty := range []entity.Audience{entity.ToUser(""), entity.ToConnection(""), entity.ExceptUser(""), {}} {
				wantError(t, r.events.Publish(ctx, nil, empty), rpc.InvalidArgument, "empty")
			}
			for _, audience := range [][]entity.Audience{
				{entity.ExceptConnection("")}, {entity.ToUser("alice")}, {entity.ExceptUser("alice")}, {entity.ToConnection("2")}, {entity.ToUser("alice"), entity.ExceptConnection("2")},
			} {
				err = errors.Join(err, r.events.Publish(ctx, new(any("x")), audience...))
			}
			return "", errors.Join(err, r.events.Emit(ctx, new(any("y")), entity.ToUser("alice")))
		}
		first, second := r.subscribe(asUser(r.a, "alice", "1"), r.key, ""), r.subscribe(asUser(r.c, "alice", "2"), r.key, "")
		bob, namesake := r.subscribe(asUser(r.a, "bob", "3"), r.key, ""), r.subscribe(asCaller{r.a, rpc.Identity{Name: "alice"}}, r.key, "")
		r.mustDo(r.a, r.key, "address")
		first.expect("open:0 ~0=y 1=x 2=x 5=x")
		second.expect("open:0 ~0=y 1=x 2=x 4=x")
		namesake.expect("open:0 1=x 3=x")
		stolen := first.last.ID
		r.mustDo(r.a, r.key, "address")
		r.subscribe(asUser(r.c, "bob", ""), r.key, stolen).expect("open:5 6=x 8=x")
		r.subscribe(asUser(r.c, "bob", ""), r.key, "0-0").expect("open:0 1=x 3=x 6=x 8=x")
		if err := r.Stop("b"); err != nil {
			t.Fatal(err)
		}
		r.mustDo(r.a, r.key, "count")
		bob.expect("open:0 1=x 3=x 6=x 8=x ~gap(0):10 11=1") // 9 and 10 are no gap
	})
}

func TestParticipantAddressesEventsAndReadsPresence(t *testing.T) {
	forBothRooms(t, func(t *testing.T, r *room) {
		if r.store == nil {
			return // only a durable kind has participants
		}
		type request struct{ Other string }
		both := entity.NewMethod[request, string](r.kind, "Both", entity.Participants(r.kind, "Other"))
		both.Handle(r.host, func(ctx *entity.Context, _ *Account, req *request) (*string, error) {
			return r.do.Call(ctx, nil, req.Other, new("whisper"))
		})
		r.actions["whisper"] = r.whisper
		r.checkWhisper(r.a, r.key, func() (*string, error) { return both.Call(t.Context(), r.c, keyAt(r.c), &request{r.key}) })
	})
}

func TestForwardedCallsAuthorizeAddressAndReadPresence(t *testing.T) {
	runDeploy(t, func(t *testing.T, h *deploy) {
		allowUsers(h.a, h.b, h.c)
		h.actions["whisper"] = h.whisper
		h.checkWhisper(h.b, h.key, func() (*string, error) { return h.do.Call(t.Context(), h.a, h.key, new("whisper")) })
		h.deposit(h.a, h.key, banned)
		h.visit(asUser(h.b, "bob", ""), h.key, 1).expect("PermissionDenied")
	})
}

func (h *harness) whisper(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
	set, err := ctx.Presence()
	secret, to := new(any("secret")), entity.ToUser("alice")
	return describeSet(set), errors.Join(err, h.events.Emit(ctx, secret, to), h.events.Publish(ctx, secret, to), h.publish(ctx, "all"))
}

func (h *harness) checkWhisper(n *node.Node, key string, call func() (*string, error)) {
	h.visit(asUser(n, "carol", ""), key, 1).expect("[carol=1]")
	alice, bob := h.subscribe(asUser(n, "alice", ""), key, ""), h.subscribe(asUser(n, "bob", ""), key, "")
	if set, err := call(); err != nil {
		h.t.Fatal(err)
	} else if *set != "[carol=1]" {
		h.t.Errorf("the handler saw %s", *set)
	}
	alice.expect("open:0 ~0=secret 1=secret 2=all")
	bob.expect("open:0 2=all")
}

func TestAuthorizeGuardsAndRevokesSubscriptions(t *testing.T) {
	forBothRooms(t, func(t *testing.T, r *room) {
		bob, observer := r.visit(asUser(r.a, "bob", ""), r.key, 1), r.visit(r.a, r.key, nil)
		r.deposit(r.a, r.key, banned)
		r.visit(asUser(r.c, "bob", ""), r.key, 2).is("PermissionDenied")
		time.Sleep(time.Minute)
		bob.is("[bob=1] PermissionDenied")
		observer.is("[bob=1] []")
		if denied := metric(r.b, "_subscriptions_denied_total"); denied != 2 {
			t.Errorf("%d denials; want 2", denied)
		}
	})
}

func TestFailingAuthorizeOnlySuspendsASubscription(t *testing.T) {
	forBothRooms(t, func(t *testing.T, r *room) {
		bob := r.subscribe(asUser(r.a, "bob", ""), r.key, "")
		r.deposit(r.a, r.key, failing)
		time.Sleep(61 * time.Second)
		r.mustDo(r.a, r.key, "announce")
		time.Sleep(2 * time.Second)
		r.deposit(r.a, r.key, panicking-failing)
		if got := r.subscribe(asUser(r.a, "bob", ""), r.key, "").String(); !strings.Contains(got, "Authorize has failed") || strings.Contains(got, "secret") {
			t.Errorf("a new subscription got %s", got)
		}
		time.Sleep(2 * time.Second)
		bob.is("open:0")
		r.deposit(r.a, r.key, -panicking)
		bob.expect("open:0 gap(1):1") // Authorize has not admitted him to that version.
	})
}
