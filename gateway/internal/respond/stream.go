package respond

import (
	"fmt"
	"net/http"
	"time"
)

// The media types of streamed responses.
const (
	MediaEvents = "text/event-stream"
	MediaNDJSON = "application/x-ndjson"
)

// HeartbeatInterval is how often an idle stream of events sends a heartbeat.
const HeartbeatInterval = 15 * time.Second

// Stream is a response that is written in parts. Its errors mean that the client has disconnected or stalled.
//
// Invariant: each part is flushed at once.
type Stream struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

// StartStream sets the status 200 and the headers. They are sent with the first part, or by Flush.
func StartStream(w http.ResponseWriter, media string) *Stream {
	h := w.Header()
	h.Set("Content-Type", media)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // disables buffering in proxies such as nginx
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusOK)
	return &Stream{w: w, control: http.NewResponseController(w)}
}

// Event sends a server-sent event. data must be a single line.
func (s *Stream) Event(name string, data []byte) error {
	return s.Printf("event: %s\ndata: %s\n\n", name, data)
}

// Heartbeat sends a comment line, which clients ignore, to keep the connection alive.
func (s *Stream) Heartbeat() error { return s.Printf(":\n\n") }

// Printf sends a part.
func (s *Stream) Printf(layout string, args ...any) error {
	if _, err := fmt.Fprintf(s.w, layout, args...); err != nil {
		return err
	}
	return s.Flush()
}

func (s *Stream) Flush() error { return s.control.Flush() }
