package handoff

import (
	"io"
	"sync"

	"github.com/meshnode/meshnode/internal/base/bufpool"
)

// stateWriter collects the output of one Export in pooled pieces, so that a large state is copied once, and needs no
// contiguous memory. It is safe for concurrent use, because Export may wrongly keep it.
//
// Invariant: size is the sum of the pieces' lengths, each of which is at most pieceBytes.
type stateWriter struct {
	mu       sync.Mutex
	pieces   [][]byte
	size     int
	isClosed bool
}

func (w *stateWriter) Write(b []byte) (int, error) { return write(w, b) }

func (w *stateWriter) WriteString(s string) (int, error) { return write(w, s) }

func write[T string | []byte](w *stateWriter, data T) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isClosed {
		return 0, io.ErrClosedPipe
	}
	for rest := data; len(rest) > 0; {
		last := len(w.pieces) - 1
		if last < 0 || len(w.pieces[last]) == min(cap(w.pieces[last]), pieceBytes) {
			w.pieces = append(w.pieces, bufpool.Get(min(max(w.size, len(rest)), pieceBytes)))
			last++
		}
		piece := w.pieces[last]
		n := copy(piece[len(piece):min(cap(piece), pieceBytes)], rest)
		w.pieces[last] = piece[:len(piece)+n]
		w.size += n
		rest = rest[n:]
	}
	return len(data), nil
}

// progress returns the bytes written so far, and whether the export has ended.
func (w *stateWriter) progress() (size int, isDone bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.size, w.isClosed
}

// close gives up the pieces, and makes further writes fail.
func (w *stateWriter) close() (pieces [][]byte, size int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isClosed = true
	pieces, w.pieces = w.pieces, nil
	return pieces, w.size
}

// stateReader reads the pieces of a state. Like a bytes.Reader, it fills its argument if it can, and returns io.EOF only
// without data. Its ReadByte keeps decoders such as gob from reading ahead.
type stateReader struct {
	current []byte
	later   [][]byte
}

// advance reports whether data is left.
func (r *stateReader) advance() bool {
	for len(r.current) == 0 && len(r.later) > 0 {
		r.current, r.later = r.later[0], r.later[1:]
	}
	return len(r.current) > 0
}

func (r *stateReader) Read(b []byte) (n int, err error) {
	if !r.advance() {
		return 0, io.EOF
	}
	for n < len(b) && r.advance() {
		copied := copy(b[n:], r.current)
		r.current = r.current[copied:]
		n += copied
	}
	return n, nil
}

func (r *stateReader) ReadByte() (byte, error) {
	var one [1]byte
	_, err := r.Read(one[:])
	return one[0], err
}
