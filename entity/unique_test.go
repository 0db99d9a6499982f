package entity_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// #region recipe
type EmailChange struct{ From, To string }

var (
	emails   = entity.New[string]("email") // the state is the owner
	claim    = entity.NewMethod[string, struct{}](emails, "Claim")
	unclaim  = entity.NewMethod[struct{}, struct{}](emails, "Release")
	profiles = entity.New[string]("user") // the state is the address
	setEmail = entity.NewMethod[EmailChange, struct{}](profiles, "SetEmail",
		entity.Participants(emails, "From?"), entity.Participants(emails, "To?"))
)

func serveEmails(host *entity.Host) {
	claim.Handle(host, func(ctx *entity.Context, owner, user *string) (*struct{}, error) {
		if ctx.Key() != strings.ToLower(strings.TrimSpace(ctx.Key())) {
			return nil, rpc.Errorf(rpc.InvalidArgument, "want a trimmed, lowercase address")
		}
		if *owner != "" {
			return nil, rpc.Errorf(rpc.AlreadyExists, "the address is taken")
		}
		*owner = *user
		return nil, nil
	})
	unclaim.Handle(host, func(ctx *entity.Context, _ *string, _ *struct{}) (*struct{}, error) {
		ctx.Delete()
		return nil, nil
	})
	setEmail.Handle(host, func(ctx *entity.Context, email *string, c *EmailChange) (_ *struct{}, err error) {
		if c.To == *email {
			return nil, nil
		}
		if c.From != *email {
			return nil, rpc.Errorf(rpc.FailedPrecondition, "the address has changed")
		}
		if c.To != "" {
			_, err = claim.Call(ctx, nil, c.To, new(ctx.Key()))
		}
		if c.From != "" && err == nil {
			_, err = unclaim.Call(ctx, nil, c.From, nil)
		}
		*email = c.To
		return nil, err
	})
}

// #endregion recipe

func TestEmailAddressStaysUnique(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.extra = func(*node.Node) { serveEmails(h.host) }
		nodes := []*node.Node{h.start("a"), h.start("b"), h.start("c")}
		h.Agree()
		slowStore(h)
		set := func(user int, from, to string) error {
			return errOf(setEmail.Call(t.Context(), nodes[user%3], fmt.Sprint(user), &EmailChange{from, to}))
		}
		// race makes 18 concurrent attempts, of which exactly one must succeed.
		race := func(attempt func(i int) error) int {
			t.Helper()
			winners := make(chan int, 18)
			var attempts sync.WaitGroup
			for i := range cap(winners) {
				attempts.Go(func() {
					if attempt(i) == nil {
						winners <- i
					}
				})
			}
			if attempts.Wait(); len(winners) != 1 {
				t.Fatalf("%d attempts succeeded; want 1", len(winners))
			}
			return <-winners
		}
		owner := race(func(i int) error { return set(i, "", "a@x") })
		next := fmt.Sprint(race(func(i int) error { return set(owner, "a@x", fmt.Sprint(i, "@x")) }), "@x")
		race(func(i int) error { return set(100+i, "", "a@x") })
		wantError(t, set(owner, next, "a@x"), rpc.AlreadyExists, "taken")
		wantError(t, set(owner, next, "A@x"), rpc.InvalidArgument, "lowercase")
		wantError(t, set(200, "", next), rpc.AlreadyExists, "taken")
		if err := set(owner, next, ""); err != nil {
			t.Fatal(err)
		}
		race(func(i int) error { return set(200+i, "", next) })
	})
}
