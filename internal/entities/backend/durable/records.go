package durable

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/httpstatus"
	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/delivery"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/rows"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// transaction returns the store transaction for the effects of one run.
func (b *Backend) transaction(c *backend.Call, effects *backend.Effects) store.Txn {
	change := changeOf(b.idOf(c.Key), effects)
	if effects.Record {
		result := store.Result{Call: c.ID.Stored(), Value: encodeResult(c, effects.Outcome), Expires: c.ID.Expires}
		if c.ID.Explicit() {
			result.Expires = b.Now().Add(b.retention)
		}
		change.Results = []store.Result{result}
	}
	txn := store.Txn{Changes: []store.Change{change}, Send: effects.Messages}
	if c.Receipt != nil && effects.Err == nil {
		txn.Updates = []store.Update{c.Receipt.Complete(change.Entity, effects.Reply)}
		if to := c.Receipt.ReplyTo; to != nil {
			outcome := delivery.Outcome{To: to, ID: c.Receipt.ID, Method: c.Info.Method, Key: c.Key, Request: to.Request, Reply: effects.Reply}
			txn.Send = append(txn.Send, outcome.Message(c.Info.Metadata))
		}
	}
	for _, t := range effects.Timers {
		id := delivery.TimerID(change.Entity, t.Name)
		if t.Method == "" {
			txn.Remove = append(txn.Remove, store.MessageID{Target: change.Entity, ID: id})
			continue
		}
		header, due := delivery.Header{Schedule: t.Periodic}, t.At
		if t.FollowsWall() {
			header.At, due = due.UnixMicro(), delivery.DueAt(due, b.store.Offset())
		}
		txn.Send = append(txn.Send, store.Message{
			ID: id, Target: change.Entity, Method: t.Method, Body: t.Body, Header: header.Encode(), Timer: t.Name, Due: due, Delay: t.Delay,
		})
	}
	return txn
}

// tickOf returns the timer that makes a call, or nil.
func tickOf(c *backend.Call) *backend.Timer {
	r := c.Receipt
	if r == nil || r.Timer == "" {
		return nil
	}
	tick := &backend.Timer{Name: r.Timer, Method: c.Info.Method, Body: c.Request, Schedule: schedule.Schedule{At: r.At, Periodic: r.Schedule}}
	if r.At.IsZero() {
		tick.At = r.Due
	}
	return tick
}

// isReadOnly reports whether a transaction only checks its entity's version.
func isReadOnly(txn *store.Txn) bool {
	c := &txn.Changes[0]
	return c.Op == store.Check && len(c.Results)+len(txn.Updates)+len(txn.Remove)+len(txn.Send) == 0
}

// A record's Meta is the position of its events, and then its rows.Directory. It may be empty if both are.
// Version 0.1 put positionMarker, which MessagePack never uses, and the position before the state instead.
const (
	positionSize   = 8 + 8
	positionMarker = 0xc1
)

// changeOf returns the change for the effects on the state and the rows.
func changeOf(id store.EntityID, e *backend.Effects) store.Change {
	change, s := store.Change{Entity: id, Op: e.Op}, &e.State
	if !e.Op.Writes() {
		return change
	}
	if e.Op == store.Put {
		change.Schema, change.State, change.Indexes = s.Schema, s.Data, e.Indexes
	}
	if e.Op == store.Patch || s.Collections != nil || s.Position != (entityrpc.Position{}) {
		change.Meta = s.Collections.Append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 64), s.Position.Epoch), s.Position.Seq))
	}
	if e.Rows != nil {
		change.Rows, change.Discard = e.Rows.Rows, e.Rows.Discard
	}
	return change
}

// SnapshotOf decodes a record. It leaves Rows unset.
func SnapshotOf(r store.Record) backend.Snapshot {
	s := backend.State{Data: r.State, Schema: r.Schema}
	switch {
	case r.Version == 0:
		return backend.Snapshot{}
	case r.State == nil:
		s.Data = []byte{}
	case len(r.State) > positionSize && r.State[0] == positionMarker:
		s.Data, s.Position = r.State[1+positionSize:], parsePosition(r.State[1:])
	}
	if len(r.Meta) >= positionSize {
		s.Position, s.Collections = parsePosition(r.Meta), rows.ParseDirectory(r.Meta[positionSize:])
	}
	return backend.Snapshot{State: s, Version: r.Version, Indexes: r.Indexes}
}

func parsePosition(b []byte) entityrpc.Position {
	return entityrpc.Position{Epoch: binary.BigEndian.Uint64(b), Seq: binary.BigEndian.Uint64(b[8:])}
}

// A stored result is the fingerprint of its call (8 bytes), then resultReply and the encoded reply,
// or resultError and the encoded rpc.Error. For an idempotency key, resultCaller and the digest of the caller
// (32 bytes) follow the fingerprint. Version 0.1 did not record the caller.
const (
	resultReply = iota
	resultError
	resultCaller
)

type storedError struct {
	Code       rpc.Code `msgpack:"c"`
	Message    string   `msgpack:"m"`
	Detail     []byte   `msgpack:"d,omitempty"`
	HTTPStatus uint16   `msgpack:"h,omitempty"`
}

// fingerprint hashes the call's method and request.
func fingerprint(c *backend.Call) uint64 {
	return xxhash.Sum64String(c.Info.Method)*31 + xxhash.Sum64(c.Request)
}

// storedCaller returns the part of a stored result that names the caller.
func storedCaller(c *backend.Call) []byte {
	caller := c.Info.Caller
	caller.Member = caller.Member || caller.Name != "" && caller.Name == c.Info.Peer // a node that has just joined
	return append([]byte{resultCaller}, callid.Digest(dispatch.Principal(caller))...)
}

func encodeResult(c *backend.Call, out backend.Outcome) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 9+len(out.Reply)), fingerprint(c))
	if c.ID.Explicit() {
		b = append(b, storedCaller(c)...)
	}
	if out.Err == nil {
		return append(append(b, resultReply), out.Reply...)
	}
	b, _ = rpc.Encode(append(b, resultError), &storedError{out.Err.Code, out.Err.Message, out.Err.Detail, httpstatus.Exact(out.Err)}) // it can be encoded
	return b
}

// decodeResult returns the outcome for a call whose id has a stored result.
func (b *Backend) decodeResult(c *backend.Call, result []byte) backend.Outcome {
	if len(result) > 8 && result[8] == resultCaller {
		rest, same := bytes.CutPrefix(result[8:], storedCaller(c))
		if !same {
			return backend.Outcome{Err: rpc.Errorf(rpc.FailedPrecondition, "the idempotency key %q was used by another caller of %s %.128q", c.ID.Token, b.cfg.Kind, c.Key)}
		}
		result = slices.Concat(result[:8], rest)
	}
	var e storedError
	switch {
	case len(result) < 9 || result[8] != resultReply && (result[8] != resultError || rpc.Decode(result[9:], &e) != nil):
		return backend.Outcome{Err: rpc.Errorf(rpc.Internal, "%s was executed before, but its stored result cannot be decoded", c.Info.Method).After(rpc.NeverRetry)}
	case c.ID.Explicit() && binary.BigEndian.Uint64(result) != fingerprint(c):
		return backend.Outcome{Err: rpc.Errorf(rpc.FailedPrecondition, "the idempotency key %q was used for a different request to %s %.128q", c.ID.Token, b.cfg.Kind, c.Key)}
	case result[8] == resultError:
		err := &rpc.Error{Code: e.Code, Message: e.Message, Detail: e.Detail}
		httpstatus.Restore(err, e.HTTPStatus)
		return backend.Outcome{Err: err}
	}
	return backend.Outcome{Reply: result[9:]}
}
