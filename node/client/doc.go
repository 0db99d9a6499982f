// Package client calls methods on a mesh without joining it. A client is not a member: it owns no
// keys, and needs neither a listening port nor the gossip key.
//
//	c, err := client.Dial(ctx, "10.0.0.1:7101", client.Config{})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	reply, err := Hello.Call(ctx, c, &HelloRequest{Name: "alice"}, rpc.Key("alice"))
//
// Calls to a key or a peer behave as a node's do; see package node. Calls to rpc.Any go to one node,
// without load balancing or retry policy. If that node lacks the method, it forwards a unary call to a member that has it.
// [Client] describes how calls are routed.
package client
