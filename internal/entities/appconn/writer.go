package appconn

import (
	"context"
	"io"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
)

const (
	largeLine = 64 << 10 // bytes above which other lines overtake a line
	maxQueued = 64 << 20 // bytes at which calls wait before they add a line
	// roomInterval is how often such a call checks for room.
	roomInterval = 5 * time.Millisecond
)

// writer queues the lines for an app. It alternates between all small lines and one large line.
//
// Invariant: no line is written before a small one that was queued earlier.
type writer struct {
	wake   chan struct{}
	shared atomic.Bool // several calls are in flight

	mu         sync.Mutex
	small      []byte
	large      []callLine
	largeBytes int
}

type callLine struct {
	call uint64
	text []byte
}

// push queues a small line, without a limit.
func (w *writer) push(line []byte) {
	w.mu.Lock()
	w.small = append(w.small, line...)
	w.mu.Unlock()
	pause.Wake(w.wake)
}

// trySend queues a line of a call if there is room.
func (w *writer) trySend(line callLine) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch large := len(line.text) > largeLine; {
	case large && w.largeBytes < maxQueued:
		w.large, w.largeBytes = append(w.large, line), w.largeBytes+len(line.text)
	case !large && len(w.small) < maxQueued:
		w.small = append(w.small, line.text...)
	default:
		return false
	}
	pause.Wake(w.wake)
	return true
}

// dropLarge removes a call's large lines, which its cancellation would overtake.
func (w *writer) dropLarge(call uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.large = slices.DeleteFunc(w.large, func(line callLine) bool {
		if line.call == call {
			w.largeBytes -= len(line.text)
		}
		return line.call == call
	})
}

// run writes until that fails, or ctx is done.
func (w *writer) run(ctx context.Context, socket io.Writer) error {
	var batch []byte
	for {
		select {
		case <-w.wake:
		case <-ctx.Done():
			return nil
		}
		if w.shared.Load() {
			runtime.Gosched() // lets the other runnable calls join this write
		}
		var large []byte
		batch, large = w.take(batch)
		for _, text := range [][]byte{batch, large} {
			if len(text) == 0 {
				continue
			}
			if _, err := socket.Write(text); err != nil {
				return err
			}
		}
	}
}

// take returns the next lines to write, and reuses the buffer spare.
func (w *writer) take(spare []byte) (small, large []byte) {
	if cap(spare) > 1<<20 {
		spare = nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	small, w.small = w.small, spare[:0]
	if len(w.large) > 0 {
		large = w.large[0].text
		w.large, w.largeBytes = slices.Delete(w.large, 0, 1), w.largeBytes-len(large)
		pause.Wake(w.wake)
	}
	return small, large
}
