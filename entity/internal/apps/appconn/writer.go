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
	// largeLine is the size in bytes above which other lines overtake a line.
	largeLine = 64 << 10
	// maxSpare is the capacity in bytes above which a buffer is not reused.
	maxSpare = 1 << 20
	// maxQueued is the size in bytes of either queue at which a call waits before it adds a line.
	maxQueued = 64 << 20
	// roomInterval is how often such a call checks for room.
	roomInterval = 5 * time.Millisecond
)

// writer queues the lines for an app. It alternates between all small lines and one large line.
//
// Invariant: no line is written before a small one that was queued earlier.
type writer struct {
	wake chan struct{}
	// shared means that several calls are in flight, so that their lines may share a write.
	shared atomic.Bool

	mu sync.Mutex
	// small is the concatenation of the small lines.
	small []byte
	large []callLine
	// largeBytes is the size of the lines in large.
	largeBytes int
}

// callLine is a line that belongs to a call.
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
	if len(line.text) > largeLine {
		if w.largeBytes >= maxQueued {
			return false
		}
		w.large = append(w.large, line)
		w.largeBytes += len(line.text)
	} else {
		if len(w.small) >= maxQueued {
			return false
		}
		w.small = append(w.small, line.text...)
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
			runtime.Gosched() // This lets the other runnable calls join the write.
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
	if cap(spare) > maxSpare {
		spare = nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	small = w.small
	w.small = spare[:0]

	if len(w.large) > 0 {
		large = w.large[0].text
		w.large = slices.Delete(w.large, 0, 1)
		w.largeBytes -= len(large)
		pause.Wake(w.wake) // More large lines may be queued.
	}
	return small, large
}
