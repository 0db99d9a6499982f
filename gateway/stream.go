package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/rpc"
)

// stream handles /v1/stream/{method}: as a WebSocket if the client requests an upgrade, otherwise
// as server-sent events.
func (g *Gateway) stream(w http.ResponseWriter, r *http.Request, q url.Values) error {
	params, err := parseParams(r, q)
	if err != nil {
		return err
	}
	if params.message || params.hedge != 0 {
		return badRequest("a stream is neither stored nor hedged")
	}
	spec, err := params.spec(r.PathValue("method"), true)
	if err != nil {
		return err
	}
	socket := isWebSocket(r)
	if socket && r.ContentLength != 0 { // a failed Accept would overwrite "Connection: close"
		return badRequest("a WebSocket handshake has no body")
	}
	var first []byte
	if !socket {
		if first, err = g.firstMessage(w, r, q); err != nil {
			return err
		}
		if id := r.Header.Get(lastEventID); id != "" {
			if err := params.setMetadata(strings.ToLower(lastEventID), id); err != nil {
				return err
			}
		}
	}
	release, err := g.acquireStream(r)
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	if r.Method != http.MethodPost { // the client of a POST cannot reconnect, so its stream is drained
		defer context.AfterFunc(g.ctx, cancel)()
	}
	call := params.newCall(identityOf(r), spec)
	err = g.node.Invoke(ctx, call)
	g.setRouteHeaders(w.Header(), call)
	if err != nil {
		return &callError{rpc.AsError(err)}
	}
	defer call.Stream.Close()
	if !socket {
		return sendEvents(w, call.Stream, first)
	}
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}) // checkOrigin has already run
	if err != nil {
		return nil // Accept wrote the error response
	}
	conn.SetReadLimit(int64(g.cfg.Limits.MaxBody))
	s := &socketStream{conn: conn, stream: call.Stream, timeout: g.cfg.Limits.ClientTimeout}
	go s.upload(ctx, cancel)
	s.download(ctx)
	return nil
}

// firstMessage returns the only message that a server-sent events client sends: the POST body, or
// the "message" query parameter.
func (g *Gateway) firstMessage(w http.ResponseWriter, r *http.Request, q url.Values) ([]byte, error) {
	if accept := r.Header.Get("Accept"); accept != "" && !strings.Contains(accept, "text/event-stream") && !strings.Contains(accept, "*/*") {
		return nil, &httpError{status: http.StatusNotAcceptable, text: "a stream is a WebSocket or text/event-stream"}
	}
	if r.Method != http.MethodPost {
		return formatJSON.encode([]byte(q.Get("message")))
	}
	in, err := requestFormat(r.Header)
	if err != nil {
		return nil, err
	}
	b, err := g.readBody(w, r)
	if err != nil {
		return nil, err
	}
	defer b.release()
	return in.encode(b.data)
}

// sendEvents sends first on the stream and relays the replies as server-sent events, followed by an
// "end" or "error" event.
func sendEvents(w http.ResponseWriter, stream rpc.RawStream, first []byte) error {
	out := startStream(w, mediaEvents)
	if err := out.control.Flush(); err != nil {
		return nil // the client disconnected
	}
	err := stream.Send(first)
	if err == nil {
		err = stream.CloseSend()
	}
	for err == nil || errors.Is(err, io.EOF) { // after io.EOF from Send, Recv returns the status
		var msg []byte
		if msg, err = stream.Recv(); err != nil {
			break
		}
		text, _ := formatJSON.decode(msg)
		if out.send("", text[:len(text)-1]) != nil {
			return nil
		}
	}
	if errors.Is(err, io.EOF) {
		_ = out.send("end", []byte("{}"))
		return nil
	}
	p := marshal(problemOf(http.Header{}, &callError{rpc.AsError(err)}))
	_ = out.send("error", p[:len(p)-1])
	return nil
}

// socketStream bridges a WebSocket and an RPC stream. JSON travels in text messages, everything
// else in binary messages.
type socketStream struct {
	conn    *websocket.Conn
	stream  rpc.RawStream
	timeout time.Duration
}

// upload copies the client's messages to the stream. An empty text message half-closes the stream.
func (s *socketStream) upload(ctx context.Context, cancel context.CancelFunc) {
	defer cancel()
	for {
		kind, msg, err := s.conn.Read(ctx)
		if err != nil {
			return
		}
		if kind == websocket.MessageText && len(msg) == 0 {
			_ = s.stream.CloseSend()
			continue
		}
		if kind == websocket.MessageText {
			if msg, err = formatJSON.encode(msg); err != nil {
				s.close(websocket.StatusInvalidFramePayloadData, err.Error())
				return
			}
		}
		if err := s.stream.Send(msg); err != nil && !errors.Is(err, io.EOF) {
			e := rpc.AsError(err)
			s.close(closeStatus(e.Code), e.Message)
			return
		}
	}
}

// download copies the stream's messages to the client, then closes the WebSocket with the stream's
// status.
func (s *socketStream) download(ctx context.Context) {
	defer s.conn.CloseNow() //nolint:errcheck // nothing left to report to
	for {
		msg, err := s.stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			s.close(websocket.StatusNormalClosure, "")
			return
		case err != nil:
			e := rpc.AsError(err)
			s.close(closeStatus(e.Code), e.Message)
			return
		}
		kind := websocket.MessageText
		text, raw := formatJSON.decode(msg)
		if raw {
			kind, text = websocket.MessageBinary, msg
		}
		writeCtx, cancel := context.WithTimeout(ctx, transferTimeout(s.timeout, len(text)))
		err = s.conn.Write(writeCtx, kind, text)
		cancel()
		if err != nil {
			return // the client disconnected or stopped reading
		}
	}
}

// closeStatus maps an RPC error code to the WebSocket close status 4000+code.
func closeStatus(code rpc.Code) websocket.StatusCode {
	return 4000 + websocket.StatusCode(min(code, 999))
}

// maxReason is the WebSocket limit on the length of a close reason, in bytes.
const maxReason = 123

func (s *socketStream) close(status websocket.StatusCode, reason string) {
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "")
	}
	_ = s.conn.Close(status, reason)
}
