package delivery

import (
	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/entity/store"
)

// successOutcome returns the outcome for the sender of m, or nil if it has asked for none.
func successOutcome(m *store.Message, header *message.Header, reply []byte) []store.Message {
	if header.ReplyTo == nil {
		return nil
	}
	o := message.OutcomeOf(m, header.ReplyTo)
	o.Reply = reply
	return []store.Message{o.Message(header.Metadata)}
}

// replaceDeadLetter returns the outcome for the sender of m, which u gives up, or nil if it has asked for none. It then
// makes u delete m: a dead letter could be retried after the sender has compensated for it.
func replaceDeadLetter(m *store.Message, u *store.Update) []store.Message {
	header, err := message.HeaderOf(m)
	if err != nil || header.ReplyTo == nil {
		return nil
	}
	o := message.OutcomeOf(m, header.ReplyTo)
	o.Err = message.FailureOf(u.Progress).RPCError()
	o.Err.Detail = u.Reply
	u.To, u.Delay, u.Reply = store.Done, 0, nil
	return []store.Message{o.Message(header.Metadata)}
}
