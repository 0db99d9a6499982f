// Package client calls methods on a mesh without joining it. A client is not a member: it owns no
// keys, and needs neither a listening port nor the gossip key.
//
//	c, err := client.Dial(ctx, "10.0.0.1:7101", client.Config{Secret: os.Getenv("MESHNODE_SECRET")})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	reply, err := Hello.Call(ctx, c, &HelloRequest{Name: "alice"}, rpc.Key("alice"))
//
// A client routes and retries calls to a key or a peer in the same way as a node; see package node. Calls to
// [rpc.Any] go to one node, without load balancing or retry policy. If that node lacks the method, the node forwards
// unary calls to a member that serves the method. [Client] describes how calls are routed.
package client
