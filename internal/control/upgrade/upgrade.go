// Package upgrade serves admin.UpgradeStatus and admin.UpgradeFinalize. It asks the members what they support, and leaves
// the active version to a member with a store.
//
// Its checks only spare an operator the loss of nodes. It is the store that excludes an old node.
package upgrade

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

const askTimeout = 5 * time.Second

// StoreVersion is served by the members with a store. It raises the active version to its request, unless that is 0.
var StoreVersion = rpc.NewMethod[int, Store]("mesh.StoreVersion", rpc.Idempotent(), rpc.MethodTimeout(time.Minute), rpc.Requires(rpc.RoleAdmin))

// Store is the reply of StoreVersion.
type Store struct {
	Active   int
	Replicas []string // the nodes that hold its copies
}

// Cluster asks the members, as the node Self.
type Cluster struct {
	Caller rpc.Caller
	Self   string
}

// Serve registers the methods.
func (c Cluster) Serve(r rpc.Registrar) {
	admin.UpgradeStatus.Handle(r, func(ctx context.Context, _ *struct{}) (*admin.Upgrade, error) {
		status, _, err := c.status(ctx)
		return status, err
	})
	admin.UpgradeFinalize.Handle(r, c.finalize)
}

// members includes those that have died recently, which may only be cut off.
func (c Cluster) members(ctx context.Context) (all []admin.UpgradeMember, _ error) {
	list, err := admin.Members.Call(ctx, c.Caller, nil, rpc.Peer(c.Self))
	if err != nil {
		return nil, err
	}
	answers := map[string]admin.Versions{}
	pings, _ := adminrpc.Ping.Gather(ctx, c.Caller, nil, rpc.Timeout(askTimeout))
	for _, ping := range pings {
		if ping.Err == nil {
			answers[ping.Peer] = ping.Reply.Versions
		}
	}
	for _, m := range list.Members {
		if m.State != "left" {
			all = append(all, admin.UpgradeMember{Name: m.Name, Versions: answers[m.Name]})
		}
	}
	return all, nil
}

// Shared returns the newest version that is supported by all members that answer.
func (c Cluster) Shared(ctx context.Context) (version int, _ error) {
	members, err := c.members(ctx)
	for _, m := range members {
		if m.Supports != 0 {
			version = min(cmp.Or(version, m.Supports), m.Supports)
		}
	}
	return max(version, clusterversion.Oldest), err
}

// askStore returns the answer of a member that can use the store, and its name. Both are zero if none has one.
func (c Cluster) askStore(ctx context.Context) (s Store, via string, err error) {
	results, _ := StoreVersion.Gather(ctx, c.Caller, nil, rpc.Timeout(askTimeout))
	for _, r := range results {
		if r.Err == nil {
			return *r.Reply, r.Peer, nil
		} else if !errors.Is(r.Err, rpc.Unimplemented) {
			err = rpc.Errorf(rpc.Unavailable, "cannot read the cluster version on %s: %s", r.Peer, rpc.AsError(r.Err).Message)
		}
	}
	if err != nil {
		return s, "", err
	}
	return s, "", c.checkNoStore(ctx)
}

// checkNoStore fails unless all members answer that they have no store. Only an entity host serves StoreVersion, so askStore
// would overlook a built-in store that was opened without one.
func (c Cluster) checkNoStore(ctx context.Context) error {
	results, _ := admin.StoreStatus.Gather(ctx, c.Caller, nil, rpc.Timeout(askTimeout))
	for _, r := range results {
		if r.Err == nil {
			return rpc.Errorf(rpc.FailedPrecondition, "%s has a store, but no member has an entity host that manages its version; "+
				"pass the store to entity.NewHost with entity.WithStore", r.Peer)
		}
		if !errors.Is(r.Err, rpc.Unimplemented) {
			return rpc.Errorf(rpc.Unavailable, "cannot tell whether %s has a store: %s", r.Peer, rpc.AsError(r.Err).Message)
		}
	}
	return nil
}

// status also returns a member that can use the store.
func (c Cluster) status(ctx context.Context) (_ *admin.Upgrade, via string, _ error) {
	store, via, err := c.askStore(ctx)
	if err != nil {
		return nil, "", err
	}
	members, err := c.members(ctx)
	return statusOf(members, store), via, err
}

func statusOf(members []admin.UpgradeMember, store Store) *admin.Upgrade {
	for _, name := range store.Replicas {
		if !slices.ContainsFunc(members, func(m admin.UpgradeMember) bool { return m.Name == name }) {
			members = append(members, admin.UpgradeMember{Name: name})
		}
	}
	slices.SortFunc(members, func(a, b admin.UpgradeMember) int { return cmp.Compare(a.Name, b.Name) })
	u := &admin.Upgrade{Active: store.Active, Members: members}
	for _, m := range members {
		u.Target = max(u.Target, m.Supports)
	}
	for _, m := range members {
		if isPending(u) && m.Supports < u.Target {
			u.Blockers = append(u.Blockers, m.Name)
		}
	}
	return u
}

func isPending(u *admin.Upgrade) bool { return u.Active != 0 && u.Active < u.Target }

// silentMembers returns the names of the members that have not answered, including the dead ones.
func silentMembers(u *admin.Upgrade) (names []string) {
	for _, m := range u.Members {
		if m.Supports == 0 {
			names = append(names, m.Name)
		}
	}
	return names
}

func (c Cluster) finalize(ctx context.Context, _ *struct{}) (*admin.Upgrade, error) {
	status, via, err := c.status(ctx)
	if err != nil {
		return nil, err
	}
	switch silent := silentMembers(status); {
	case status.Active == 0 && len(silent) > 0:
		return nil, rpc.Errorf(rpc.Unavailable, "no member that answers has a store, but these are silent: %s; "+
			"if they have one, start them and try again; otherwise there is nothing to finalize", strings.Join(silent, ", "))
	case !isPending(status):
		return status, nil
	case len(status.Blockers) > 0:
		return nil, rpc.Errorf(rpc.FailedPrecondition, "these nodes are silent, or do not support cluster version %d: %s; upgrade and start them, "+
			"or remove them with 'meshnode evict' once they hold no copy of the store", status.Target, strings.Join(status.Blockers, ", "))
	}
	store, err := StoreVersion.Call(ctx, c.Caller, &status.Target, rpc.Peer(via))
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "the upgrade may be finalized, so roll nothing back, and try again: %s", rpc.AsError(err).Message)
	}
	return statusOf(status.Members, *store), nil
}
