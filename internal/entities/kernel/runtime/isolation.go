package runtime

import (
	"context"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// This file refuses the reads that would miss the writes of the transaction that makes them. It does not matter
// whether that has written yet: the node cannot see a handler's copy of the state, and a mistake should always show.

// Transaction implements callid.Parent.
func (r *Run) Transaction() callid.Transaction {
	if r.IsAuthorizing() { // It has no handles, and decides by what is committed.
		return ""
	}
	if r.isParticipant() {
		return r.txn.parent.Transaction()
	}
	t := transactionOf(r.Info())
	if r.call.method.Query || r.call.kind.cfg.Workflow {
		return t
	}
	if r.txn != nil {
		for _, id := range r.txn.participants {
			t = t.With(id.Kind, id.Key)
		}
	}
	return t.With(r.Kind(), r.Key())
}

func transactionOf(info *rpc.Info) callid.Transaction {
	return callid.Transaction(info.Metadata[callid.TransactionKey])
}

// checkOutsideTransaction fails if a call uses an entity of a transaction that waits for this call.
func checkOutsideTransaction(info *rpc.Info, id store.EntityID) error {
	if !transactionOf(info).Has(id.Kind, id.Key) {
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "%s would miss the calling transaction's writes to %s %.128q: "+
		"use the handler's own state or the participant's handle, and pass the values that other handlers need in their requests",
		info.Method, id.Kind, id.Key)
}

// checkSearch is checkOutsideTransaction for a call that reads all entities of the kind.
func (k *Kind) checkSearch(ctx context.Context) error {
	info, ok := rpc.InfoFrom(ctx)
	if !ok || !transactionOf(info).HasKind(k.cfg.Name) {
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "%s would miss the calling transaction's writes to the kind %s: "+
		"search before the call, or give find the option independent to see only committed states; "+
		"to keep a value unique, make it the key of a participant", info.Method, k.cfg.Name)
}
