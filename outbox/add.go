package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// ID sets the ID of a durable call. It is the same as rpc.ID.
func ID(id string) rpc.CallOption { return rpc.ID(id) }

// add implements Box.Add.
func (s *sender) add(ctx context.Context, call rpc.DurableCall) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", refused(&call, err)
	}
	if err := validate(&call); err != nil {
		return "", refused(&call, err)
	}
	h := hashOf(call.Method, call.Key, call.Body)
	for {
		e, known, err := s.reserve(&call, h)
		switch {
		case err != nil:
			return "", refused(&call, err)
		case known == nil:
			return e.id, s.write(e, &call)
		}
		select { // another caller is writing a call with this ID
		case <-known:
		case <-ctx.Done():
			return "", rpc.AsError(ctx.Err())
		}
	}
}

// refused returns the error of a call that was not accepted now. If the call has an ID of its own,
// an earlier attempt may have been accepted, unless no such call can ever be.
func refused(call *rpc.DurableCall, err error) *rpc.Error {
	e := rpc.AsError(err)
	return dispatch.MarkNotExecuted(e, call.ID == "" || e.Code == rpc.InvalidArgument)
}

// maxMetadata is how many bytes of metadata a durable call may carry, and maxOwn how many of those
// whose names begin with ownPrefix. Interceptors add these, such as the trace that the call belongs
// to. The header is limited to 64 KiB and has other contents as well.
const (
	maxMetadata = 48 << 10
	maxOwn      = 4 << 10
	ownPrefix   = "mesh-"
)

// maxCaller is the maximum length, in bytes, of the name of the caller that a call is enqueued for.
const maxCaller = 1 << 10

// validate checks that a call can ever be made. If not, it is refused at once, while the caller can
// still do something about it.
func validate(call *rpc.DurableCall) error {
	if _, err := rpc.Untyped(call.Method); err != nil {
		return err
	}
	if call.Key == "" {
		return rpc.Errorf(rpc.InvalidArgument, "a durable call has a key, whose owner executes it")
	}
	if len(call.Key) > rpcspec.MaxKey {
		return rpc.Errorf(rpc.InvalidArgument, "a key of %d bytes; want at most %d", len(call.Key), rpcspec.MaxKey)
	}
	if call.For != nil && len(call.For.Name) > maxCaller {
		return rpc.Errorf(rpc.InvalidArgument, "the name of a caller has %d bytes; want at most %d", len(call.For.Name), maxCaller)
	}
	if len(call.ID) > rpcspec.MaxID {
		return rpc.Errorf(rpc.InvalidArgument, "an id of %d bytes; want at most %d", len(call.ID), rpcspec.MaxID)
	}
	size, own := 0, 0
	for k, v := range call.Metadata {
		if strings.HasPrefix(k, ownPrefix) {
			own += len(k) + len(v)
		} else {
			size += len(k) + len(v)
		}
	}
	if n := len(call.Metadata); n >= rpcspec.MaxMetadata || size > maxMetadata || own > maxOwn { // the box adds one pair of its own
		return rpc.Errorf(rpc.InvalidArgument, "metadata of %d pairs and %d bytes; want at most %d and %d", n, size+own, rpcspec.MaxMetadata-1, maxMetadata)
	}
	if _, taken := call.Metadata[headerKey]; taken {
		return rpc.Errorf(rpc.InvalidArgument, "the metadata %s is the outbox's own", headerKey)
	}
	return nil
}

// reserve reserves an ID and returns the entry for it. If the ID belongs to an existing call with
// the same arguments, reserve returns the entry of that call. If another caller is still writing
// that call, it returns a channel that is closed once the write has ended.
func (s *sender) reserve(call *rpc.DurableCall, h hash) (e *entry, busy <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.writableLocked(); err != nil {
		return nil, nil, err
	}
	if old := s.index[call.ID]; old != nil && call.ID != "" {
		switch {
		case old.hash != h:
			return nil, nil, rpc.Errorf(rpc.FailedPrecondition, "the id %s is that of a call with another method, key or request", call.ID)
		case old.status == writing:
			return nil, old.waitLocked(), nil
		}
		return old, nil, nil
	}
	if s.schedule.pending >= s.cfg.MaxPending {
		return nil, nil, rpc.Errorf(rpc.ResourceExhausted, "%d durable calls are pending, as many as the box may hold", s.schedule.pending)
	}
	now := time.Now()
	timeout := call.Timeout
	if timeout <= 0 {
		timeout = s.cfg.Expire
	}
	head := callHead{seq: s.next, enqueued: now.UnixMilli(), hash: h, id: call.ID, key: call.Key, method: call.Method}
	s.next++
	if head.id == "" {
		head.id = fmt.Sprintf("%016x-%d", s.box, head.seq)
	}
	head.due = dueOf(call, now)
	e = &entry{callHead: head, expires: head.expiry(now, timeout)}
	s.index[e.id] = e
	return e, nil, nil
}

// write makes a call durable for which reserve has returned an entry, and schedules it.
func (s *sender) write(e *entry, call *rpc.DurableCall) error {
	s.mu.Lock()
	fresh := e.status == writing
	s.mu.Unlock()
	if !fresh {
		return nil // the call is already on disk
	}
	r := callRecord{callHead: e.callHead, expires: e.expires, caller: call.For, metadata: call.Metadata, body: call.Body}
	data := r.append(make([]byte, 0, 64+len(e.id)+len(e.key)+len(e.method)+len(call.Body)))
	s.writes.RLock()
	defer s.writes.RUnlock()
	pos, err := s.log.Append(r.kind(), data)
	s.mu.Lock()
	defer s.mu.Unlock()
	defer e.wakeLocked()
	if err != nil {
		delete(s.index, e.id)
		if errors.Is(err, ErrBroken) {
			s.failLocked(err)
		}
		return writeError(err)
	}
	s.logged += int64(len(data))
	s.count(func(c *Counts) { c.Enqueued++ })
	e.pos, e.status = pos, pending
	s.scheduleLocked(e)
	return nil
}
