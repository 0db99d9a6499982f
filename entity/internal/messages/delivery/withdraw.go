package delivery

import (
	"cmp"
	"context"
	"slices"

	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// maxListed is how many of a target's oldest messages Withdraw searches for one that nobody serves.
const maxListed = 32

// Withdraw ends a message with a ReplyTo, if it has provably never run, and is stuck because no node serves its method or
// that of an earlier message. Its outcome is then Canceled. Unless the result is final, call it again later.
//
// A claim may follow any read of a pending message. So it first becomes a dead letter, which nobody claims, and its
// attempts are then counted again. Repeating the call completes one that was interrupted in between.
func Withdraw(ctx context.Context, client *storeclient.Client, id store.MessageID) (final bool, _ error) {
	for {
		m, err := (&service{store: client}).load(ctx, id.Target, id.ID)
		if rpc.CodeOf(err) == rpc.NotFound || err == nil && m.Status == store.Done {
			return true, nil
		} else if err != nil {
			return false, err
		}
		var h history
		_ = rpc.Decode(m.Reply, &h) // empty before the first failure
		u := store.Update{Target: m.Target, ID: m.ID, Seq: m.Seq, From: m.Status, To: store.Dead, Progress: m.Progress}
		var outcome []store.Message
		switch mayHaveRun := m.Attempts != h.Refusals; {
		case m.Status == store.Dead && mayHaveRun:
			u.To = store.Pending
			h.Refusals = notAllRefused
			u.Reply, _ = rpc.Encode(nil, &h) // it can be encoded
		case m.Status == store.Dead:
			u.Progress = message.Failed(rpc.Canceled, "the call was withdrawn before it ran")
			outcome = replaceDeadLetter(m, &u)
		case mayHaveRun:
			return !m.Claimed, nil // The attempt that is under way may yet be refused.
		case !isStuck(ctx, client, m):
			return false, nil
		}
		result, err := client.Commit(ctx, store.Txn{Updates: []store.Update{u}, Send: outcome})
		if err = cmp.Or(err, result.Err); err != nil || m.Status == store.Dead {
			return err == nil, err
		}
	}
}

func isStuck(ctx context.Context, client *storeclient.Client, m *store.Message) bool {
	isUnserved := func(m store.Message) bool { return m.Code == uint64(rpc.Unimplemented) }
	if !m.Blocked {
		return isUnserved(*m)
	}
	oldest, err := client.Messages(ctx, store.MessageQuery{Status: store.Pending, Target: &m.Target, Limit: maxListed})
	return err == nil && slices.ContainsFunc(oldest, isUnserved)
}
