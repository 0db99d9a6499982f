package outbox

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/rpc"
)

// inflight is a file of the durable calls that handlers of this process are executing. From it the
// next process learns which calls were in progress when this one died. It is written without a
// sync, because written data survives the death of the process, and the death of the machine says
// nothing about a call. Each call costs two short writes into the same few pages.
//
// Invariant: a slot is either in free or belongs to a call that is being executed. A slot in the
// file with a valid checksum belongs to a call whose handler has begun and has not returned.
type inflight struct {
	f   *os.File
	log zerolog.Logger

	mu    sync.Mutex
	free  []int
	slots int // number of slots in the file
	buf   [slotBytes]byte
	bad   bool // a write has failed, and the failure was logged
}

// The format of a slot: checksum u32 of what follows, up to the end of the ID; length of the ID u8;
// partition u32; expiry i64 in Unix milliseconds; hash; ID.
const (
	slotBytes = 256
	slotHead  = 4 + 1 + 8 + 8 + len(hash{})
)

// openInflight opens the file. It returns the calls that were in progress when the previous process
// died.
func openInflight(path string, log zerolog.Logger) (*inflight, []statestore.Call, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, nil, err
	}
	return &inflight{f: f, log: log}, inflightIn(text), nil
}

// inflightIn reads the slots of a file. Unused and truncated slots have no valid checksum.
func inflightIn(text []byte) (calls []statestore.Call) {
	for ; len(text) >= slotBytes; text = text[slotBytes:] {
		n := int(text[4])
		if n == 0 || n > rpcspec.MaxID || binary.LittleEndian.Uint32(text) != crc32.ChecksumIEEE(text[4:slotHead+n]) {
			continue
		}
		c := statestore.Call{
			ID: string(text[slotHead : slotHead+n]), Partition: binary.LittleEndian.Uint64(text[5:]),
			Expires: time.UnixMilli(int64(binary.LittleEndian.Uint64(text[13:]))),
		}
		copy(c.Hash[:], text[21:])
		calls = append(calls, c)
	}
	return calls
}

// clear empties the file durably. Call it once the calls in it have been dealt with, or when the
// process ends gracefully.
func (i *inflight) clear() error {
	return errors.Join(i.f.Truncate(0), i.f.Sync())
}

// begin records that a handler begins to execute a call. end frees the slot.
func (i *inflight) begin(c statestore.Call) (slot int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if n := len(i.free) - 1; n >= 0 {
		slot, i.free = i.free[n], i.free[:n]
	} else {
		slot = i.slots
		i.slots++
	}
	b := append(i.buf[:4], byte(len(c.ID)))
	b = binary.LittleEndian.AppendUint64(b, c.Partition)
	b = binary.LittleEndian.AppendUint64(b, uint64(c.Expires.UnixMilli()))
	b = append(append(b, c.Hash[:]...), c.ID...)
	binary.LittleEndian.PutUint32(b, crc32.ChecksumIEEE(b[4:]))
	clear(i.buf[len(b):])
	i.writeLocked(i.buf[:], slot)
	return slot
}

// end records that the call in a slot is no longer being executed.
func (i *inflight) end(slot int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.buf[4] = 0
	i.writeLocked(i.buf[:5], slot)
	i.free = append(i.free, slot)
}

// writeLocked writes the beginning of a slot. If that fails, calls are still executed, but a crash
// would not be counted.
func (i *inflight) writeLocked(b []byte, slot int) {
	_, err := i.f.WriteAt(b, int64(slot)*slotBytes)
	if errors.Is(err, fs.ErrClosed) { // a handler has outlived the box
		return
	}
	if err != nil && !i.bad {
		i.bad = true
		i.log.Error().Err(err).Msg("the calls that are executed cannot be noted: one that kills this process is not found out")
	}
}

func (i *inflight) close() error { return i.f.Close() }

// openInflight opens the file of the calls in progress. It counts a crash for each call that is in
// the file since the previous process died.
func (r *receiver) openInflight() error {
	var calls []statestore.Call
	var err error
	if r.inflight, calls, err = openInflight(filepath.Join(r.dir, inflightFile), r.cfg.Logger); err != nil || len(calls) == 0 {
		return err
	}
	crashes, err := r.state.Accuse(r.ctx, calls)
	if err != nil {
		return err
	}
	for n, c := range calls {
		if crashes[n] > 0 {
			r.cfg.Logger.Warn().Str("id", c.ID).Str("partition", r.services.text(c.Partition)).Int("crashes", crashes[n]).
				Msg("a durable call was being executed when this node's process died")
		}
	}
	return r.inflight.clear()
}

// suspect checks whether the process has crashed with a call before. If so, no other such call runs
// at the same time, so that harmless calls can be cleared. The caller must call release with the
// call's error when the call has ended. After more than Config.MaxCrashes crashes, the call is
// refused for good.
func (r *receiver) suspect(ctx context.Context, c statestore.Call) (release func(error), err error) {
	n, err := r.state.Crashes(c)
	switch {
	case err != nil:
		return nil, r.callError(err)
	case n == 0:
		return noRelease, nil
	case r.cfg.MaxCrashes >= 0 && n > r.cfg.MaxCrashes:
		r.count(func(c *Counts) { c.Poisonous++ })
		return nil, rpc.Errorf(rpc.Internal, "the call was being executed %d times when the process of its node died: it is not executed again",
			n).After(rpc.NeverRetry)
	}
	select {
	case r.suspects <- struct{}{}:
	case <-ctx.Done():
		return nil, dispatch.HandlerError(ctx, ctx.Err())
	}
	return func(err error) {
		<-r.suspects
		if err != nil { // a call that succeeded is stored as executed
			if aerr := r.state.Acquit(r.ctx, c); aerr != nil && r.ctx.Err() == nil {
				r.cfg.Logger.Warn().Err(aerr).Str("id", c.ID).Msg("the crashes of a durable call cannot be forgotten")
			}
		}
	}, nil
}

func noRelease(error) {}
