package loan

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/mailbox"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// maxLenders is how many of a key's owners are tried, before the borrower lends it to itself.
const maxLenders = 3

// lenderOf returns the node at which the entity's own calls run: its owner, or else a fallback owner.
func (s *Service) lenderOf(id store.EntityID) string {
	table := s.node.TableOf(id.Kind)
	var buffer [maxLenders]string
	for _, name := range table.Owners(table.Partition(id.Key), maxLenders, buffer[:0]) {
		if relay, failed := s.unreachable.Load(name); !failed || relay != "" {
			return name
		}
	}
	return s.node.Name()
}

// nextHop returns the lender, or the member that relays messages to it.
func (s *Service) nextHop(lender string) string {
	if relay, failed := s.unreachable.Load(lender); failed && relay != "" {
		return relay.(string)
	}
	return lender
}

func (s *Service) ping(lender, peer string) error {
	return s.send(peer, &settleRequest{Loan: loanID{Borrower: s.node.Name(), Lender: lender}})
}

// avoid skips a lender until it answers again, or has left the cluster. Meanwhile it looks for a relay: if only the link
// has failed, the owner goes on committing, and would win every conflict with a fallback owner's loans.
func (s *Service) avoid(lender string, cause error) {
	s.stats.failed.Add(1)
	if _, known := s.unreachable.Swap(lender, ""); known || s.ctx.Err() != nil {
		return
	}
	s.log.Warn().Err(cause).Str("member", lender).Msg("cannot borrow from a member; another one relays its loans, or lends its entities")
	go func() {
		defer s.unreachable.Delete(lender)
		for round := 0; ; round++ {
			hosts := s.node.TableOf(entityrpc.Service)
			if !hosts.Has(lender) {
				return
			}
			others := slices.DeleteFunc(slices.Clone(hosts.Members()), func(m router.Member) bool { return m.Name == lender || m.Name == s.node.Name() })
			if len(others) > 0 && s.nextHop(lender) == lender {
				if relay := others[round%len(others)].Name; s.ping(lender, relay) == nil {
					s.unreachable.Store(lender, relay)
				}
			}
			if !pause.For(s.ctx, pingInterval) || s.ping(lender, lender) == nil {
				return
			}
		}
	}()
}

// handle serves a method of the lender, or relays it. Only members may call it, because they tell it what was committed.
func handle[Req, Reply any](s *Service, m rpc.Method[Req, Reply], lenderOf func(*Req) string, serve func(context.Context, *Req) *Reply) {
	m.Handle(s.node, func(ctx context.Context, req *Req) (*Reply, error) {
		if info, _ := rpc.InfoFrom(ctx); !info.Caller.Member || info.Caller.Name != info.Peer {
			return nil, rpc.Errorf(rpc.PermissionDenied, "%s is for nodes", info.Method)
		} else if lender := lenderOf(req); lender != s.node.Name() {
			return m.Call(ctx, s.node, req, rpc.Peer(lender), rpc.Timeout(time.Until(mailbox.Deadline(ctx))))
		}
		return serve(ctx, req), nil
	})
}
