package entity

import (
	"context"

	"github.com/meshnode/meshnode/rpc"
)

// deleteMethod is appended to a kind's name to name the method that deletes an entity.
const deleteMethod = ".DeleteState"

func (k *kind) deleter() rpc.Method[struct{}, struct{}] {
	return rpc.NewMethod[struct{}, struct{}](k.name+deleteMethod, rpc.Requires(rpc.RoleAdmin))
}

// Delete removes an entity like Context.Forget, but without decoding its state. Use it for a state
// that no handler can load. Deleting a nonexistent entity is not an error. The caller needs
// rpc.RoleAdmin. Non-Go clients call the method KIND.DeleteState with the entity's key.
func (k Kind[S]) Delete(ctx context.Context, c rpc.Caller, key string) error {
	_, err := k.deleter().Call(ctx, c, nil, rpc.Key(key))
	return err
}

func (r *registry) serveDelete() {
	r.deleter().Handle(mailboxRegistrar{r.host.node}, func(ctx context.Context, _ *struct{}) (*struct{}, error) {
		c, err := r.begin(ctx, queuedOf(ctx))
		if c == nil || err != nil {
			return nil, err
		}
		if _, err := c.fetch(); err != nil { // a store needs the version
			return nil, err
		}
		c.Forget()
		return nil, c.commit(nil)
	})
}
