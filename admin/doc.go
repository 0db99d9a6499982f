// Package admin declares the methods with which a program operates a cluster: it can list, drain and
// evict members, and create and check the store.
//
//	reply, err := admin.Members.Call(ctx, n, &admin.MembersRequest{})
//
// Call them through a node or a client. rpc.Peer selects the node that answers. Each declaration names
// the role that the method requires.
package admin
