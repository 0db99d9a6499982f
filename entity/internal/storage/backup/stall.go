package backup

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// stallTimeout is how long a backup waits for its destination to take one compressed block. A store cannot reuse the
// space of old records while a backup holds its snapshot.
const stallTimeout = 30 * time.Second

// ErrStalled means that a backup was aborted, because its destination had stopped taking data.
var ErrStalled = errors.New("the backup's destination has stalled")

// timedWriter gives up on a write after stallTimeout.
//
// Invariant: a write to w outlasts Write only if err is set, and then no other begins.
type timedWriter struct {
	w       io.Writer
	block   []byte // a copy, because the caller may reuse its buffer after a timeout
	writing sync.WaitGroup
	err     error
}

func (t *timedWriter) Write(p []byte) (int, error) {
	if t.err != nil {
		return 0, t.err
	}
	t.block = append(t.block[:0], p...)
	done := make(chan error, 1)
	t.writing.Go(func() {
		_, err := t.w.Write(t.block)
		done <- err
	})
	select {
	case t.err = <-done:
	case <-time.After(stallTimeout):
		t.err = fmt.Errorf("%w for %v, so the store has released its snapshot; check the disk and the network, and back up again",
			ErrStalled, stallTimeout)
	}
	if t.err != nil {
		return 0, t.err
	}
	return len(p), nil
}
