// Package respond writes HTTP responses: complete bodies and server-sent events, with deadlines for slow clients.
package respond

import (
	"net/http"
	"slices"
	"strconv"

	"github.com/meshnode/meshnode/gateway/internal/format"
)

// JSON writes v as a 200 response. It returns nil so that handlers can return its result.
func JSON(w http.ResponseWriter, v any) error {
	Body(w, http.StatusOK, "application/json", format.Line(v))
	return nil
}

// Text writes a plain text response. Like JSON, it always returns nil.
func Text(w http.ResponseWriter, status int, text string) error {
	Body(w, status, "text/plain; charset=utf-8", []byte(text))
	return nil
}

// Body writes a complete response. It ignores write errors, which mean that the client disconnected.
func Body(w http.ResponseWriter, status int, media string, body []byte) {
	SetHeaders(w.Header(),
		"Content-Type", media,
		"Content-Length", strconv.Itoa(len(body)),
		"Cache-Control", "no-store",
		"X-Content-Type-Options", "nosniff",
	)
	if status != http.StatusOK { // saves setting the write deadline twice
		w.WriteHeader(status)
	}
	_, _ = w.Write(body)
}

// SetHeaders sets pairs of a canonical name and a value, with one allocation.
func SetHeaders(h http.Header, pairs ...string) {
	for pair := range slices.Chunk(pairs, 2) {
		h[pair[0]] = pair[1:]
	}
}
