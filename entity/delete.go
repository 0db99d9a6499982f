package entity

import (
	"context"

	"github.com/meshnode/meshnode/rpc"
)

// deleteMethod is the name of the method that deletes an entity, after that of its kind.
const deleteMethod = ".DeleteState"

func (k *kind) deleter() rpc.Method[struct{}, struct{}] {
	return rpc.NewMethod[struct{}, struct{}](k.name+deleteMethod, rpc.Requires(rpc.RoleAdmin))
}

// Delete removes an entity as Context.Forget does, but without decoding its state. Use it for a
// state that no handler can load. Deleting an entity that does not exist is no error. The caller
// needs rpc.RoleAdmin. Other clients call the method KIND.DeleteState with the entity's key.
func (k Kind[S]) Delete(ctx context.Context, c rpc.Caller, key string) error {
	_, err := k.deleter().Call(ctx, c, nil, rpc.Key(key))
	return err
}

func (p *population) serveDelete() {
	p.deleter().Handle(mailboxes{p.host.node}, func(ctx context.Context, _ *struct{}) (*struct{}, error) {
		c, err := p.begin(ctx, queuedOf(ctx))
		if c == nil || err != nil {
			return nil, err
		}
		if _, err := c.fetch(); err != nil { // a store needs the version
			return nil, err
		}
		c.Forget()
		return nil, c.keep(nil)
	})
}
