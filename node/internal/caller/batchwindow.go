package caller

import "sync"

// maxWindow is half of the bytes that a server accepts on one connection by default; see transport.Limits.MaxIncomplete.
const maxWindow = 64 << 20

// window limits the bytes that one batch has in flight to one owner. A server does not announce its limits, so the window
// shrinks when the server refuses a request.
//
// Invariant: a request that is alone always fits.
type window struct {
	mu       sync.Mutex
	left     sync.Cond // signals that a request has left
	limit    int       // in bytes
	inFlight int       // in bytes
	entered  int       // requests so far
}

// windowEntry describes a request in a window.
type windowEntry struct {
	size     int // of the request, in bytes
	inFlight int // window.inFlight just after the request entered
	entered  int // window.entered just after the request entered
}

func newWindow() *window {
	w := &window{limit: maxWindow}
	w.left.L = &w.mu
	return w
}

// enter waits until a request fits. It needs no context, because the batch's deadline also ends the requests in flight.
func (w *window) enter(size int) windowEntry {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.inFlight > 0 && w.inFlight+size > w.limit {
		w.left.Wait()
	}
	w.inFlight += size
	w.entered++
	return windowEntry{size: size, inFlight: w.inFlight, entered: w.entered}
}

// leave removes a request that has ended. If the server refused it while other requests of the batch were in flight,
// leave shrinks the window, and reports that the request must be sent again.
func (w *window) leave(e windowEntry, isRefused bool) (again bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	wasAlone := e.inFlight == e.size && e.entered == w.entered
	if again = isRefused && !wasAlone; again {
		w.limit = min(w.limit, max(e.inFlight, w.inFlight)/2)
	}
	w.inFlight -= e.size
	w.left.Broadcast()
	return again
}
