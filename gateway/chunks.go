package gateway

import (
	"bytes"
	"net/http"
	"strings"

	"github.com/meshnode/meshnode/internal/entities/chunks"
	"github.com/meshnode/meshnode/rpc"
)

const (
	mediaNDJSON = "application/x-ndjson"
	mediaEvents = "text/event-stream"
)

// streamedType returns the media type in which the client wants a streamed reply, or "".
func streamedType(h http.Header) string {
	for _, accept := range h["Accept"] {
		for part := range strings.SplitSeq(accept, ",") {
			media, params, _ := strings.Cut(part, ";")
			if media = strings.ToLower(strings.TrimSpace(media)); (media == mediaNDJSON || media == mediaEvents) && qualityOf(params) > 0 {
				return media
			}
		}
	}
	return ""
}

// callStreamed makes a call, and responds with its chunks and then its reply or error. The response
// starts with the first of them, so that an earlier error has its own status.
func (g *Gateway) callStreamed(w http.ResponseWriter, r *http.Request, call *rpc.Call, media string) error {
	release, err := g.acquireStream(r)
	if err != nil {
		return err
	}
	defer release()
	var out *eventWriter
	send := func(name string, value []byte) error {
		if value = bytes.TrimSuffix(value, []byte("\n")); out == nil {
			out = startStream(w, media)
		}
		if media == mediaEvents {
			return out.send(name, value)
		}
		return out.write(`{"%s":%s}`+"\n", name, value)
	}
	err = chunks.Caller{Caller: g.node, Sinks: sinksOf(g.node), Each: func(chunk []byte) error {
		text, _ := formatJSON.decode(chunk)
		return send("chunk", text)
	}}.Invoke(r.Context(), call)
	g.setRouteHeaders(w.Header(), call)
	switch {
	case err == nil && len(replyOf(call)) > 0:
		text, _ := formatJSON.decode(replyOf(call))
		_ = send("reply", text) // it fails only if the client has disconnected
	case err == nil && media == mediaEvents:
		_ = send("reply", []byte("null"))
	case err == nil:
		_ = send("reply", []byte(`null,"absent":true`))
	case out == nil:
		return &callError{rpc.AsError(err)}
	default:
		_ = send("error", marshal(principalOf(r).problem(&callError{rpc.AsError(err)})))
	}
	return nil
}
