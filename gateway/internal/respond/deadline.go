package respond

import (
	"cmp"
	"net/http"
	"time"
)

// minTransferRate is the rate, in bytes per second, that a client must sustain beyond its timeout.
const minTransferRate = 16 << 10

// TransferTimeout returns how long a client may take to send or read n bytes.
func TransferTimeout(timeout time.Duration, n int) time.Duration {
	return timeout + time.Duration(n)*time.Second/minTransferRate
}

// Writer records the response status, and sets write deadlines to time out slow readers.
//
// Invariant: every write has a deadline.
type Writer struct {
	http.ResponseWriter
	timeout time.Duration
	status  int
}

// NewWriter wraps w. timeout is how long the client may stall.
func NewWriter(w http.ResponseWriter, timeout time.Duration) *Writer {
	return &Writer{ResponseWriter: w, timeout: timeout}
}

// Status returns the status that was written, or 0.
func (w *Writer) Status() int { return w.status }

func (w *Writer) WriteHeader(status int) {
	if w.status < http.StatusOK { // an informational status is not final
		w.status = status
	}
	w.extendDeadline(0)
	w.ResponseWriter.WriteHeader(status)
}

func (w *Writer) Write(b []byte) (int, error) {
	w.status = cmp.Or(w.status, http.StatusOK)
	w.extendDeadline(len(b))
	return w.ResponseWriter.Write(b)
}

// extendDeadline sets the write deadline for the next n bytes.
func (w *Writer) extendDeadline(n int) {
	deadline := time.Now().Add(TransferTimeout(w.timeout, n))
	// This fails only for writers without a connection, which need no deadline.
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(deadline)
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (w *Writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }
