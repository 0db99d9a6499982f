package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

var (
	// UserUsage returns the end users for whom one node has stored the most, since it has started. Gather it from all
	// members. Those without a store answer Unimplemented.
	UserUsage = rpc.NewMethod[UserUsageRequest, UserUsageReply]("mesh.UserUsage", rpc.Strict(),
		rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin), rpc.MethodTimeout(20*time.Second))
	// BlockUser refuses all requests of an end user, and closes their sockets and subscriptions, or undoes that. Call any
	// member with a gateway or an entity host. It returns after it has told the members that it can reach, and the rest follow.
	// Nodes save blocks beside node.Config.RolloutFile. The error is ResourceExhausted once 100,000 different users have been blocked.
	BlockUser = rpc.NewMethod[UserBlock, struct{}]("mesh.BlockUser", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
	// BlockedUsers returns a page of the sorted names of the users that such a member blocks. It is empty after the last.
	BlockedUsers = rpc.NewMethod[BlockedUsersRequest, []string]("mesh.BlockedUsers", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
)

// UserUsageRequest is the request of UserUsage.
type UserUsageRequest struct {
	User  string `json:"user,omitempty"`  // only this one
	Limit int    `json:"limit,omitempty"` // the default is 20, and the maximum 1,000
}

// UserUsageReply is the reply of UserUsage.
type UserUsageReply struct {
	Quota int64       `json:"quota"` // in bytes per user on this node
	Users []UserBytes `json:"users"` // the heaviest first
}

// UserBytes is the size of a user's messages, stored replies, and inputs and signals of runs.
type UserBytes struct {
	User  string `json:"user"`
	Bytes int64  `json:"bytes"`
}

// BlockedUsersRequest is the request of BlockedUsers.
type BlockedUsersRequest struct {
	After string `json:"after,omitempty"` // the last name of the previous page
}

// UserBlock is the request of BlockUser.
type UserBlock struct {
	User    string `json:"user"` // as in rpc.Identity.Name
	Blocked bool   `json:"blocked"`
}

// UserList is the result of TopUsers.
type UserList struct {
	Users       []UserTotal `json:"users"`                 // the heaviest first
	Unreachable []string    `json:"unreachable,omitempty"` // the members whose counts are missing
}

// UserTotal is a user's usage across the nodes.
type UserTotal struct {
	User       string  `json:"user"`
	Bytes      int64   `json:"bytes"`
	QuotaShare float64 `json:"quota_share"` // on the fullest node, from 0 to 1
	Blocked    bool    `json:"blocked"`
}

// TopUsers returns the limit heaviest users, and all blocked ones. A total omits the nodes on which the user is not among
// the heaviest. A limit of 0 means 20. It needs [rpc.RoleAdmin]. opts apply to BlockedUsers, and can choose its member.
func TopUsers(ctx context.Context, c rpc.Caller, limit int, opts ...rpc.CallOption) (*UserList, error) {
	limit = cmp.Or(limit, 20)
	blocked, err := allBlocked(ctx, c, opts)
	if err != nil {
		return nil, err
	}
	results, err := UserUsage.Gather(ctx, c, &UserUsageRequest{Limit: limit})
	if err != nil {
		return nil, err
	}

	list := &UserList{Users: []UserTotal{}}
	totals := map[string]UserTotal{}
	for _, name := range blocked {
		totals[name] = UserTotal{User: name, Blocked: true}
	}
	for _, r := range results {
		if r.Err != nil {
			if hasStore := rpc.CodeOf(r.Err) != rpc.Unimplemented; hasStore {
				list.Unreachable = append(list.Unreachable, r.Peer)
			}
			continue
		}
		for _, u := range r.Reply.Users {
			total := totals[u.User]
			total.User = u.User
			total.Bytes += u.Bytes
			total.QuotaShare = max(total.QuotaShare, float64(u.Bytes)/float64(max(r.Reply.Quota, 1)))
			totals[u.User] = total
		}
	}

	heaviestFirst := func(x, y UserTotal) int { return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(x.User, y.User)) }
	for i, u := range slices.SortedFunc(maps.Values(totals), heaviestFirst) {
		if i < limit || u.Blocked {
			list.Users = append(list.Users, u)
		}
	}
	return list, nil
}

func allBlocked(ctx context.Context, c rpc.Caller, opts []rpc.CallOption) (users []string, _ error) {
	for req := new(BlockedUsersRequest); ; req.After = users[len(users)-1] {
		page, err := BlockedUsers.Call(ctx, c, req, opts...)
		if err != nil || len(*page) == 0 {
			return users, err
		}
		users = append(users, *page...)
	}
}
