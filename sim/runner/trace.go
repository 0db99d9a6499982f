package runner

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"sync"
	"time"

	"github.com/meshnode/meshnode/sim"
)

// trace hashes all events of a run. It also writes them as text, one line per event, if a writer is
// set.
//
// Invariant: two runs have the same hash if and only if they had the same events, at the same
// times, in the same order.
type trace struct {
	mu     sync.Mutex
	start  time.Time
	sum    hash.Hash
	batch  *bufio.Writer // to sum; hashing each event would grow the stack of each short-lived goroutine
	buf    []byte
	events uint64
	text   io.Writer // may be nil
}

func newTrace(text io.Writer) *trace {
	sum := sha256.New()
	return &trace{sum: sum, batch: bufio.NewWriterSize(sum, 16<<10), text: text, start: time.Now()}
}

func (t *trace) network(e sim.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.beginLocked(e.At, e.Kind, e.From, e.To)
	t.buf = binary.LittleEndian.AppendUint64(t.buf, e.Seq)
	t.buf = binary.LittleEndian.AppendUint64(t.buf, uint64(e.Size))
	t.buf = binary.LittleEndian.AppendUint32(t.buf, e.Sum)
	_, _ = t.batch.Write(t.buf)
	if t.text != nil {
		fmt.Fprintf(t.text, "%.6f %s %s %s #%d %d %08x\n", e.At.Sub(t.start).Seconds(), e.Kind, e.From, e.To, e.Seq, e.Size, e.Sum)
	}
}

// note records an event of the runner, such as a fault or a table change.
func (t *trace) note(kind, who, what string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.beginLocked(now, kind, who, what)
	_, _ = t.batch.Write(t.buf)
	if t.text != nil {
		fmt.Fprintf(t.text, "%.6f %s %s %s\n", now.Sub(t.start).Seconds(), kind, who, what)
	}
}

// beginLocked counts an event, and starts its encoding in buf.
func (t *trace) beginLocked(at time.Time, texts ...string) {
	t.events++
	t.buf = binary.LittleEndian.AppendUint64(t.buf[:0], uint64(at.Sub(t.start)))
	for _, s := range texts {
		t.buf = append(binary.LittleEndian.AppendUint32(t.buf, uint32(len(s))), s...)
	}
}

func (t *trace) result() (sum string, events uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.batch.Flush() // a hash never fails
	return hex.EncodeToString(t.sum.Sum(nil)), t.events
}
