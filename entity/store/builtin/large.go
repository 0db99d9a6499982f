package builtin

import (
	"context"
	"errors"
	"slices"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
)

// commitInPieces executes a Commit or a Check. It uploads the large states first, and replaces them in req.Txns.
// The pieces become the stored state, so no replica copies the whole of it.
func (s *Store) commitInPieces(ctx context.Context, req *state.Request) (state.Reply, error) {
	call := func(req *state.Request) (state.Reply, error) { return s.call(ctx, req) }
	for i := range req.Txns {
		t := &req.Txns[i]
		for j := range t.Changes {
			if t.Changes[j].Op != store.Put || len(t.Changes[j].State) <= state.PieceBytes {
				continue
			}
			blob, err := state.Upload(t.Changes[j].State, call)
			if err != nil {
				return state.Reply{}, err
			}
			t.Changes = slices.Clone(t.Changes) // they belong to the caller of Commit
			t.Changes[j].State = nil
			req.States = append(req.States, state.StateRef{Index: uint32(i), Change: uint32(j), Blob: blob})
		}
	}
	return call(req)
}

// loadInPieces answers a prefix of the reads, and downloads the large states. If one is replaced meanwhile, it
// asks for a single reply instead, so that a writer cannot starve it.
func (s *Store) loadInPieces(ctx context.Context, reads []store.Read) (state.Reply, error) {
	call := func(req *state.Request) (state.Reply, error) { return s.call(ctx, req) }
	reply, err := call(&state.Request{Op: state.Load, Reads: reads})
	for _, ref := range reply.States {
		if err == nil {
			reply.Values[ref.Index].Record.State, err = state.Download(ref.Blob, call)
		}
	}
	if errors.Is(err, state.ErrBlobLost) {
		return call(&state.Request{Op: state.Load, Reads: reads, Whole: true})
	}
	return reply, err
}
