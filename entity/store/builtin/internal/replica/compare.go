package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// keptDigests allows for several comparisons at once.
const keptDigests = 16

// digest is what a replica has computed for the Compare entry with an index.
type digest struct {
	state.Digest
	index uint64
	err   error
}

// compare follows the application of a Compare entry, and returns its reply. Damage fails only the digest.
func (r *Replica) compare(p proposal) []byte {
	d := digest{index: r.applied.Applied}
	if isReplay := p.time < r.lastWrite; !isReplay {
		d.err = r.guarded(func() (err error) {
			d.Digest, err = r.machine.Digest(p.request)
			return err
		})
		r.digests = append(r.digests[max(len(r.digests)+1-keptDigests, 0):], d)
	}
	return (&state.Reply{Piece: binary.BigEndian.AppendUint64(nil, d.index)}).Encode()
}

// Digest waits until the replica has applied a Compare entry, and returns its digest. entry is the Piece of the reply.
// Do not modify the result.
func (r *Replica) Digest(ctx context.Context, entry []byte) (state.Digest, error) {
	if len(entry) != 8 {
		return state.Digest{}, state.ErrMalformed
	}
	index := binary.BigEndian.Uint64(entry)
	for attempt := 1; ; attempt++ {
		var found []digest
		var applied uint64
		err := r.awaitTask(ctx, func(done chan<- error) {
			found = slices.DeleteFunc(slices.Clone(r.digests), func(d digest) bool { return d.index != index })
			applied = r.applied.Applied
			done <- nil
		})
		switch {
		case err != nil:
			return state.Digest{}, err
		case len(found) > 0:
			return found[0].Digest, found[0].err
		case applied >= index:
			return state.Digest{}, errors.New("it has restarted or received a snapshot, or too many comparisons run at once")
		}
		pause.Sleep(ctx, backoff.Delay(attempt, time.Millisecond, r.cfg.ElectionTimeout))
	}
}
