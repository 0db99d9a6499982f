package builtin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// forget is admin.Evict for one member. It reports whether that member knew the name.
var forget = rpc.NewMethod[string, bool]("mesh.Forget", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))

const drainPoll = 50 * time.Millisecond

func (s *service) drain(ctx context.Context, _ *struct{}) (*struct{}, error) {
	served := slices.DeleteFunc(append(s.Announcer.Services(), routing.MeshName), func(service string) bool {
		return !s.Router.View().Of(wire.ServiceID(service)).Table.Has(s.Name)
	})
	if err := s.checkOtherOwners(served); err != nil {
		return nil, err
	}
	if err := s.Announcer.Set(member.Cordoned, true); err != nil {
		return nil, err
	}
	s.Log.Info().Msg("cordoned; giving up all keys")
	ctx, cancel := deadline.Shorten(ctx, 20) // so that the error arrives before the caller's deadline
	defer cancel()
	s.AwaitUnrouted(ctx)
	for {
		if err := s.checkOtherOwners(served); err != nil { // they were drained or have died meanwhile
			s.Log.Info().Err(err).Msg("uncordoned")
			return nil, cmp.Or(s.Announcer.Set(member.Cordoned, false), err)
		}
		if !s.Router.View().Table.Has(s.Name) && !s.Handoffs.HoldsState() {
			return nil, s.AfterCordon(ctx)
		}
		if !s.Announcer.Cordoned() {
			return nil, rpc.Errorf(rpc.Aborted, "%s was uncordoned meanwhile", s.Name)
		}
		if !pause.Sleep(ctx, drainPoll) {
			return nil, rpc.Errorf(rpc.DeadlineExceeded, "%s is cordoned, but is still handing off state; 'meshnode ring' on that node shows why", s.Name)
		}
	}
}

// checkOtherOwners returns FailedPrecondition if no other member serves one of the services.
func (s *service) checkOtherOwners(services []string) error {
	for _, service := range services {
		if table := s.Router.View().Of(wire.ServiceID(service)).Table; table.Len() == 0 || table.Len() == 1 && table.Has(s.Name) {
			return rpc.Errorf(rpc.FailedPrecondition, "%s is the last member that serves %s; start or uncordon another one first", s.Name, service)
		}
	}
	return nil
}

func (s *service) uncordon(context.Context, *struct{}) (*struct{}, error) {
	s.Log.Info().Msg("uncordoning")
	return nil, s.Announcer.Set(member.Cordoned, false)
}

func (s *service) setWeight(_ context.Context, weight *float64) (*struct{}, error) {
	return nil, s.Announcer.SetWeight(*weight)
}

func (s *service) evict(ctx context.Context, name *string) (*struct{}, error) {
	known, err := s.forget(ctx, name) // first here, to fail early for a live member
	if err != nil {
		return nil, err
	}
	ctx, cancel := deadline.Shorten(ctx, 20)
	defer cancel()
	results, err := forget.Gather(ctx, s.Caller, name)
	if err != nil {
		return nil, err
	}
	for _, r := range results {
		if r.Err != nil {
			return nil, rpc.Errorf(rpc.CodeOf(r.Err), "node %s did not confirm the eviction of %.128s, so evict it again: %s", r.Peer, *name, rpc.AsError(r.Err).Message)
		}
		*known = *known || *r.Reply
	}
	if !*known {
		return nil, rpc.Errorf(rpc.NotFound, "the cluster has no dead member named %.128q", *name)
	}
	return nil, nil
}

func (s *service) forget(_ context.Context, name *string) (*bool, error) {
	cluster := s.Router.Cluster()
	if _, live := s.Router.View().Members.Find(*name); live || cluster == nil {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "%s has not declared %.128s dead; wait some seconds after a crash, or stop it with 'meshnode leave'", s.Name, *name)
	}
	departed := cluster.Forget(*name)
	saved := s.Peers().Forget(*name)
	if departed || saved {
		s.Log.Info().Str("member", *name).Msg("evicted a dead member")
	}
	return new(departed || saved), nil
}
