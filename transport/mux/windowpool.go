package mux

import (
	"sync/atomic"

	"github.com/meshnode/meshnode/transport/wire"
)

const (
	// streamFloor is a stream's initial and minimum window in bytes, unless Window is smaller.
	streamFloor = wire.StreamWindow
	// poolShare limits one loan to 1/poolShare of the pool's free bytes. With the defaults, 192
	// streams get full windows, several hundred more get smaller ones, and the rest get the floor.
	poolShare = 64
	// poolScarce defines when a pool's free bytes are scarce: below 1/poolScarce of its size.
	// Windows then shrink as they are used, so that later streams get their share.
	poolScarce = 16
)

// windowPool is the budget that a connection's streams share for their receive windows. It limits
// the bytes that are received but unread. Every stream always has the floor, so none is blocked by
// another's slow reader. The part of a window above the floor is borrowed from the pool while the
// stream can receive data.
//
// Invariant: lent is the sum of the open windows' bytes above floor, and is at most size. Unread
// data is therefore at most size, plus floor per open stream.
type windowPool struct {
	size  int64 // bytes that can be lent
	floor int64 // smallest window of a stream, in bytes
	full  int64 // largest window of a stream, in bytes
	lent  atomic.Int64
}

func (p *windowPool) init(size, window int64) {
	p.size = size
	p.floor = min(window, streamFloor)
	p.full = window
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

// adjust returns by how many bytes a window changes after its stream has consumed taken bytes. The
// window grows while the pool has enough free bytes, and shrinks by up to taken/2 when they are
// scarce, so the windows of active streams converge.
func (p *windowPool) adjust(window, taken int64) (change int64) {
	free := p.size - p.lent.Load()
	less := int64(0)
	if free < p.size/poolScarce {
		less = min((window-p.floor)/4, taken/2)
	}
	if free/poolShare > less {
		return p.lend(window)
	}
	p.release(less)
	return -less
}

func (p *windowPool) release(n int64) { p.lent.Add(-n) }
