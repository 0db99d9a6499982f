// Package node implements a member of the mesh that a program embeds. The node joins a cluster by
// gossip, agrees with the other members on who owns which key, serves methods, and carries calls to
// their destination.
//
//	n, err := node.New(node.Config{Name: "a", Bind: "10.0.0.1:7101", Seeds: []string{"10.0.0.2:7101"}})
//	Hello.Handle(n, func(ctx context.Context, req *HelloRequest) (*HelloReply, error) { ... })
//	err = n.Start(ctx)        // listens, joins, returns when ready
//	defer n.Stop(context.Background())
//	reply, err := Hello.Call(ctx, n, &HelloRequest{Name: "alice"}, rpc.Key("alice"))
//
// # Concurrency
//
// All methods of Node and Client are safe for concurrent use. A node is new, running, stopping and
// stopped, in this order only.
//
// # Failures
//
// A keyed call goes to the owner by this node's table. What happens next depends on the failure:
//
//   - The peer does not own the key by its own table. It refuses without executing the call, which
//     goes on to the owner that the peer names, at most twice in a row.
//   - The owner cannot be reached. The call goes to the next owner at once.
//   - Nobody executed the call for another reason. It is tried again until its deadline.
//   - The outcome is unknown, because the connection broke after the call was sent. Calls of
//     idempotent methods are tried again, within their retries and a budget. Others fail with
//     Unavailable.
//
// # Who executes a keyed call
//
// A node executes a keyed call if it owns the key by its own table at that moment. A next owner
// does so in two cases only:
//
//   - The caller and the next owner both found every earlier owner silent just now.
//   - The method lets calls spill over from an overloaded owner.
//
// docs/ownership.md has the details.
//
// Gossip provides no mutual exclusion. While the network is partitioned, both sides may serve the
// same key. While the members change, two nodes may disagree for a moment.
//
// The keys of a service belong to the members that serve it. To move in-memory state with its keys,
// use Node.HandOver.
package node
