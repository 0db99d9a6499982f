package runtime

import (
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/rpc"
)

// This file refuses the reads that would miss the writes of the transaction that makes them. It does not matter
// whether that has written yet: the node cannot see a handler's copy of the state, and a mistake should always show.

// Transaction implements callid.Parent.
func (r *Run) Transaction() callid.Transaction {
	if r.IsChecking() { // A check has no handles, and decides by what is committed.
		return ""
	}
	if r.IsParticipant() {
		return r.txn.parent.Transaction()
	}
	t := CallingTransaction(r.Info())
	if r.call.method.Query || r.call.kind.cfg.Trusted {
		return t
	}
	if r.txn != nil {
		for _, id := range r.txn.participants {
			t = t.With(id.Kind, id.Key)
		}
	}
	return t.With(r.Kind(), r.Key())
}

// CallingTransaction returns the entities of the transaction that waits for a call. It is empty if there is none.
func CallingTransaction(info *rpc.Info) callid.Transaction {
	return callid.Transaction(info.Metadata[callid.TransactionKey])
}

// checkOutsideTransaction fails if a call uses an entity of a transaction that waits for this call.
func checkOutsideTransaction(info *rpc.Info, id store.EntityID) error {
	if !CallingTransaction(info).Has(id.Kind, id.Key) {
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "%s would miss the calling transaction's writes to %s %.128q: "+
		"use the handler's own state or the participant's handle, and pass the values that other handlers need in their requests",
		info.Method, id.Kind, id.Key)
}
