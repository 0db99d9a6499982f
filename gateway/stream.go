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

// stream opens a stream of the mesh for a client: a WebSocket if it asks for one, or else
// server-sent events.
func (g *Gateway) stream(w http.ResponseWriter, r *http.Request, q url.Values) error {
	a, err := read(r, q)
	if err != nil {
		return err
	}
	if a.durable || a.hedge != 0 {
		return badRequest("a stream is neither durable nor hedged")
	}
	spec, err := a.spec(r.PathValue("method"), true)
	if err != nil {
		return err
	}
	socket := strings.EqualFold(r.Header.Get("Upgrade"), "websocket")
	var first []byte
	if !socket {
		if first, err = g.firstMessage(w, r, q); err != nil {
			return err
		}
		if id := r.Header.Get(lastEventID); id != "" {
			if err := a.setMetadata(strings.ToLower(lastEventID), id); err != nil {
				return err
			}
		}
	}
	if err := g.enterStream(); err != nil {
		return err
	}
	defer g.streams.Add(-1)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	if r.Method != http.MethodPost { // the client of a POST cannot reconnect, so its stream is drained
		defer context.AfterFunc(g.ctx, cancel)()
	}
	call := a.call(r, spec)
	err = g.node.Open(ctx, call)
	g.describe(w.Header(), call)
	if err != nil {
		return &callError{rpc.AsError(err)}
	}
	defer call.Stream.Close()
	if !socket {
		return sendEvents(w, call.Stream, first)
	}
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}) // access has checked the origin
	if err != nil {
		return nil // it has answered
	}
	conn.SetReadLimit(int64(g.cfg.Limits.MaxBody))
	s := &socketStream{conn: conn, stream: call.Stream, patience: g.cfg.Limits.Patience}
	go s.upload(ctx, cancel)
	s.download(ctx)
	return nil
}

// firstMessage returns the one message that a client without a WebSocket sends: the body of a POST,
// or the query parameter message.
func (g *Gateway) firstMessage(w http.ResponseWriter, r *http.Request, q url.Values) ([]byte, error) {
	if accept := r.Header.Get("Accept"); accept != "" && !strings.Contains(accept, "text/event-stream") && !strings.Contains(accept, "*/*") {
		return nil, &refusal{status: http.StatusNotAcceptable, text: "a stream is a WebSocket or text/event-stream"}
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

// sendEvents sends the messages of a stream as events, and its end as the event "end" or "error".
func sendEvents(w http.ResponseWriter, stream rpc.RawStream, first []byte) error {
	out := startEvents(w)
	if err := out.control.Flush(); err != nil {
		return nil // the client is gone
	}
	err := stream.Send(first)
	if err == nil {
		err = stream.CloseSend()
	}
	for err == nil || errors.Is(err, io.EOF) { // EOF of Send: Recv says why
		var msg []byte
		if msg, err = stream.Recv(); err == nil {
			text, _ := formatJSON.decode(msg)
			if out.send("", text[:len(text)-1]) != nil {
				return nil
			}
			continue
		}
		break
	}
	if errors.Is(err, io.EOF) {
		_ = out.send("end", []byte("{}"))
		return nil
	}
	p := marshal(problemOf(http.Header{}, &callError{rpc.AsError(err)}))
	_ = out.send("error", p[:len(p)-1])
	return nil
}

// socketStream joins a WebSocket to a stream of the mesh. Messages of JSON travel as text, others
// as binary messages.
type socketStream struct {
	conn     *websocket.Conn
	stream   rpc.RawStream
	patience time.Duration
}

// upload sends the client's messages into the mesh. An empty text message means that there are no
// more.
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

// download sends the messages of the mesh to the client, and then its end.
func (s *socketStream) download(ctx context.Context) {
	defer s.conn.CloseNow() //nolint:errcheck // it is over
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
		within, cancel := context.WithTimeout(ctx, allowance(s.patience, len(text)))
		err = s.conn.Write(within, kind, text)
		cancel()
		if err != nil {
			return // the client is gone, or does not read
		}
	}
}

// closeStatus returns the status with which a WebSocket ends after an error: 4000 and the number of
// the code.
func closeStatus(code rpc.Code) websocket.StatusCode {
	return 4000 + websocket.StatusCode(min(code, 999))
}

// maxReason is the longest reason of a close, in bytes.
const maxReason = 123

func (s *socketStream) close(status websocket.StatusCode, reason string) {
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "")
	}
	_ = s.conn.Close(status, reason)
}
