// Package entity keeps one object per key: a cart, a session, a game. The node that owns the key
// has the object in memory, and executes its calls one after the other. When the key moves, so does
// the object.
//
// A kind of entities and its methods are values, declared once and used by callers and handlers:
//
//	type Cart struct{ Items []string }
//
//	var (
//		Carts = entity.New[Cart]("cart")
//		Add   = entity.NewMethod[string, int](Carts, "Add")
//	)
//
//	host := entity.NewHost(n) // on each node, before it starts
//	Add.Handle(host, func(ctx *entity.Context, cart *Cart, item *string) (*int, error) {
//		cart.Items = append(cart.Items, *item)
//		count := len(cart.Items)
//		return &count, nil
//	})
//
//	count, err := Add.Call(ctx, n, "alice", &item) // from any node
//
// An entity begins to exist with its first call. Its handlers need no locks, because only one of
// them runs at a time. The calls of other entities run meanwhile.
//
// # What is kept
//
// Without a Store, an entity lives in the memory of one process. It moves when members join or
// leave, and it is lost if its process crashes. With a Store, its state is saved before a caller
// gets the reply, and the next owner loads it. docs/entities.md says what follows from that.
package entity
