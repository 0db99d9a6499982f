package builtin

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/rpc"
)

// Keyring holds a node's gossip keys. It is safe for concurrent use.
//
// Invariant: keys are saved before they are used or reported.
type Keyring struct {
	state atomic.Pointer[keyring.State]
	lock  chan struct{} // serializes changes; not a mutex, because save may block
	save  func([][]byte) error
}

// NewKeyring returns a keyring with the given keys, the primary first. save may be nil.
func NewKeyring(keys [][]byte, save func([][]byte) error) *Keyring {
	k := &Keyring{lock: make(chan struct{}, 1), save: save}
	k.state.Store(&keyring.State{Keys: keys})
	return k
}

// Keys returns the keys, the primary first. The caller must not modify them.
func (k *Keyring) Keys() [][]byte { return k.state.Load().Keys }

func (s *service) stepKeyring(ctx context.Context, req *keyring.Request) (*keyring.Report, error) {
	if len(s.SecretIDs()) > 0 {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "this cluster derives its gossip key from a secret; rotate the secret instead, "+
			"in three rounds on all nodes and clients: write the old and the new secret into the file of --secret, then the new and the old one, "+
			"then only the new one; 'meshnode doctor' says when the next round is safe")
	}
	k := s.Keyring
	cluster := s.Router.Cluster()
	if cluster == nil || !cluster.Joined() {
		return nil, rpc.Errorf(rpc.Unavailable, "node %s has not joined its cluster", s.Name)
	}
	select {
	case k.lock <- struct{}{}:
		defer func() { <-k.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	next, err := k.state.Load().Step(req)
	if err != nil {
		return nil, err
	}
	// Also save unchanged keys, because an earlier save may have failed after its write.
	if k.save != nil && req.Op != keyring.List {
		if err := k.save(next.Keys); err != nil {
			return nil, rpc.Errorf(rpc.Internal, "cannot save the gossip keys: %v", err)
		}
	}
	if !slices.Equal(next.IDs(), k.state.Load().IDs()) {
		if err := cluster.SetKeys(next.Keys); err != nil {
			return nil, err
		}
		s.Log.Info().Strs("ids", next.IDs()).Msg("the gossip keys have changed")
	}
	k.state.Store(&next)
	members := slices.Concat(s.Router.View().Members.Names(), cluster.Lost(), s.Peers().Missing())
	slices.Sort(members)
	return &keyring.Report{Node: s.Name, Keys: next.IDs(), Persistent: k.save != nil, Ballot: next.Ballot, Members: slices.Compact(members)}, nil
}
