// Package client calls a mesh from outside. A client is not a member: it owns no keys, and needs no
// port and no gossip key.
//
//	c, err := client.Dial(ctx, "10.0.0.1:7101", client.Config{})
//	defer c.Close()
//	reply, err := Hello.Call(ctx, c, &HelloRequest{Name: "alice"}, rpc.Key("alice"))
//
// A Client is safe for concurrent use. Its calls fail and are retried as those of a node are; see
// package node.
package client
