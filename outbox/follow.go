package outbox

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// followBatch is how many calls enqueued by handlers are moved at a time.
const followBatch = 256

// addFunc accepts a durable call, as Box.Add does.
type addFunc func(ctx context.Context, call rpc.DurableCall) (id string, err error)

// follow moves the calls that handlers enqueued in their transactions to the write-ahead log. After
// a crash in between, a call may be moved twice. Its ID shows that it is the same call.
func (r *receiver) follow(add addFunc) {
	for {
		n, err := r.moveFollowing(add)
		if err != nil && r.ctx.Err() == nil {
			r.cfg.Logger.Error().Err(err).Msg("calls that handlers enqueued cannot be taken; they stay where they are")
		}
		if n > 0 && err == nil {
			continue
		}
		var again <-chan time.Time
		if err != nil {
			again = time.After(time.Second)
		}
		select {
		case <-r.state.Follow():
		case <-again:
		case <-r.ctx.Done():
			return
		}
	}
}

// moveFollowing moves one batch. Calls of different keys share one fsync.
func (r *receiver) moveFollowing(add addFunc) (n int, err error) {
	items, err := r.state.NextFollow(0, followBatch)
	if err != nil || len(items) == 0 {
		return 0, err
	}
	byKey, seqs := map[string][]callRecord{}, make([]uint64, 0, len(items))
	for _, item := range items {
		call, err := decodeCall(item.Kind, item.Data)
		if err != nil {
			return 0, err
		}
		byKey[call.key] = append(byKey[call.key], call)
		seqs = append(seqs, item.Seq)
	}
	results := make(chan error, len(byKey))
	for _, calls := range byKey {
		go func() {
			var err error
			for i := range calls { // one after the other, so that the calls of a key stay in order
				if err = r.moveOne(&calls[i], add); err != nil {
					break
				}
			}
			results <- err
		}()
	}
	for range byKey {
		if rerr := <-results; rerr != nil {
			err = rerr
		}
	}
	if err != nil {
		return 0, err
	}
	return len(items), r.state.DoneFollow(r.ctx, seqs...)
}

func (r *receiver) moveOne(call *callRecord, add addFunc) error {
	_, err := add(r.ctx, rpc.DurableCall{
		ID: call.id, Method: call.method, Key: call.key, Body: call.body, Timeout: time.Duration(call.expires),
		NotBefore: timeOf(call.due), Metadata: call.metadata, For: call.caller,
	})
	if rpc.CodeOf(err) == rpc.FailedPrecondition || rpc.CodeOf(err) == rpc.InvalidArgument { // it can never be accepted
		r.cfg.Logger.Error().Err(err).Str("id", call.id).Msg("a call that a handler enqueued is refused, and dropped")
		r.count(func(c *Counts) { c.Refused++ })
		return nil
	}
	return err
}
