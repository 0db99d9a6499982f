package planner

import (
	"context"
	"slices"
	"unicode/utf8"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/rpc"
)

// Blocked users have nothing to do with tables. But like rollouts, they must reach all members at once, need no store,
// and survive restarts. So they are records too.

// maxBlocks leaves room for the other records. A user who is unblocked again still has one.
const maxBlocks = placement.MaxRecords / 2

func (p *Planner) blockUser(ctx context.Context, req *admin.UserBlock) (*struct{}, error) {
	if req.User == "" || len(req.User) > placement.MaxUser || !utf8.ValidString(req.User) {
		return nil, rpc.Errorf(rpc.InvalidArgument, "a user's name is 1 to %d bytes of UTF-8", placement.MaxUser)
	}
	record := placement.BlockRecord(req.User, req.Blocked)
	blocks := p.blockRecords()
	known := slices.ContainsFunc(blocks, func(r placement.Record) bool { return r.Service == record.Service })
	if !known && !req.Blocked {
		return nil, rpc.Errorf(rpc.NotFound, "the user %q is not blocked; 'meshnode user top' lists those who are", req.User)
	}
	if !known && len(blocks) >= maxBlocks {
		return nil, rpc.Errorf(rpc.ResourceExhausted, "%d users have been blocked; disable further ones at the identity provider", maxBlocks)
	}
	return p.publishCommand(ctx, record)
}

func (p *Planner) blockRecords() []placement.Record {
	return slices.DeleteFunc(p.Router.View().Records.All(), func(r placement.Record) bool { return r.Kind != placement.KindBlock })
}

func (p *Planner) blockedUsers() []string {
	users := []string{}
	for _, r := range p.blockRecords() {
		if r.User != "" {
			users = append(users, r.User)
		}
	}
	slices.Sort(users)
	return users
}

// applyBlocks follows a change of the records.
func (p *Planner) applyBlocks() {
	p.blocking.Lock()
	defer p.blocking.Unlock()
	p.SetBlocked(p.blockedUsers())
}
