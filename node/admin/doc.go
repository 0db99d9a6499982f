// Package admin declares the methods that operate a cluster. Use them to list, drain and
// evict members, and create and check the store.
//
//	reply, err := admin.Members.Call(ctx, n, &admin.MembersRequest{})
//
// Call these methods through a node or a client. [rpc.Peer] selects the node that answers. Each declaration names
// the role that the method requires.
package admin
