package mesh

import (
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

const (
	// streamFloor is the smallest window of a stream, and its first one, in bytes.
	streamFloor = wire.StreamWindow
	// poolShare limits how much one window may take at once: 1/poolShare of the pool's free bytes.
	// So 192 streams get full windows, and some hundred more get smaller ones. Later streams get
	// only the floor.
	poolShare = 64
	// poolScarce defines when a pool's free bytes are scarce: below 1/poolScarce of its size.
	// Windows then shrink as they are used, so that later streams get their share.
	poolScarce = 16
)

// windowPool is shared by the windows of a connection's streams. It limits the bytes that may
// arrive and stay unread. A stream can always use its floor, so no stream waits for the reader of
// another one. The pool lends what a window has beyond the floor, for as long as more data can
// arrive.
//
// Invariant: lent is the sum of what the open windows have beyond floor, and is at most size. So at
// most size bytes, plus floor for each open stream, are unread.
type windowPool struct {
	size  int64 // bytes that can be lent
	floor int64 // smallest window of a stream, in bytes
	full  int64 // largest window of a stream, in bytes
	lent  atomic.Int64
}

func (p *windowPool) init(size, window int64) {
	p.size, p.floor, p.full = size, min(window, streamFloor), window
}

// lend returns by how many bytes a window may grow. It counts them as lent.
func (p *windowPool) lend(window int64) (more int64) {
	for {
		lent := p.lent.Load()
		more = min(p.full-window, (p.size-lent)/poolShare)
		if more <= 0 {
			return 0
		}
		if p.lent.CompareAndSwap(lent, lent+more) {
			return more
		}
	}
}

// adjust returns by how many bytes a stream's window changes after its reader has taken some. The
// window grows while the pool has enough free bytes. It shrinks when they are scarce, but by no
// more than taken. So the windows of active streams approach the same size.
func (p *windowPool) adjust(window, taken int64) (change int64) {
	free, less := p.size-p.lent.Load(), int64(0)
	if free < p.size/poolScarce {
		less = min((window-p.floor)/4, taken/2)
	}
	if free/poolShare > less {
		return p.lend(window)
	}
	p.giveBack(less)
	return -less
}

// giveBack counts n bytes as no longer lent.
func (p *windowPool) giveBack(n int64) { p.lent.Add(-n) }
