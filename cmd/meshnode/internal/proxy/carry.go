package proxy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// patience is how long a request that no program has seen waits for one.
	patience = 5 * time.Second
	// Between two attempts, the proxy waits for the tables to change, or this long.
	firstPause, maxPause = 5 * time.Millisecond, 250 * time.Millisecond
	// safeTries is how often a request is sent that may be repeated.
	safeTries = 3
)

// trip is one request on its way.
//
// Invariant: the request's own body is read by one attempt at most. Once that has begun, touched is
// set, and there is no other attempt.
type trip struct {
	*http.Request
	asked
	touched bool
}

// RoundTrip carries a request to a program, and returns its response. It implements
// http.RoundTripper.
func (p *Proxy) RoundTrip(r *http.Request) (*http.Response, error) {
	t := &trip{Request: r, asked: askedOf(r)}
	begun, pause := time.Now(), firstPause
	for tries := 1; ; tries++ {
		changed := p.cfg.Node.Changed()
		resp, err := p.attempt(t)
		if err == nil {
			return resp, nil
		}
		again := notExecuted(err) && time.Since(begun) < patience || p.mayRepeat(r.Method) && tries < safeTries
		if !again || t.touched || r.Context().Err() != nil {
			return nil, err
		}
		select {
		case <-changed:
		case <-time.After(pause):
			pause = min(2*pause, maxPause)
		case <-r.Context().Done():
			return nil, err
		}
	}
}

// mayRepeat reports whether a request with this method may be executed twice. By RFC 9110, some
// methods change nothing, and for others a second time changes nothing more.
func (p *Proxy) mayRepeat(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	case http.MethodPut, http.MethodDelete:
		return p.cfg.RetryIdempotent
	}
	return false
}

// attempt sends a request to the node that should have it.
func (p *Proxy) attempt(t *trip) (resp *http.Response, err error) {
	table, self := p.table(), p.cfg.Node.Name()
	owner, by := "", self
	if t.key != "" {
		_, owner = table.Lookup(t.key)
	}
	if owner == self || t.key == "" && table.Has(self) {
		resp, err = p.here(t)
	} else {
		resp, by, err = p.over(t)
	}
	if err != nil {
		return nil, err
	}
	resp.Header.Set("Mesh-Node", by)
	if err := switched(t.Request, resp); err != nil {
		_ = resp.Body.Close()
		return nil, err
	}
	if isLong(resp) {
		p.follow(t.key, resp, owner, by)
	}
	return resp, nil
}

// switched returns an error if a program switches to another protocol than the client wants, or
// does only half of what that takes.
func switched(r *http.Request, resp *http.Response) error {
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil
	}
	to, wanted := resp.Header.Get("Upgrade"), r.Header.Get("Upgrade")
	if _, both := resp.Body.(io.Writer); !both || !strings.EqualFold(to, wanted) {
		return fmt.Errorf("the program switches to the protocol %.64q, and the client wants %.64q", to, wanted)
	}
	return nil
}

// here hands a request to the program beside this node.
func (p *Proxy) here(t *trip) (*http.Response, error) {
	r := t.WithContext(t.Context())
	if t.whole {
		r.Body, r.GetBody = http.NoBody, nil
		if len(t.body) > 0 {
			r.Body = io.NopCloser(bytes.NewReader(t.body))
		}
	} else {
		t.touched = true
	}
	return p.cfg.App.RoundTrip(r)
}

// over sends a request over the mesh. by is the node that has answered it.
func (p *Proxy) over(t *trip) (resp *http.Response, by string, err error) {
	ctx, cancel := context.WithCancel(t.Context())
	if p.cfg.Trace != nil {
		ctx = p.cfg.Trace(ctx, t.Header.Get("Traceparent"))
	}
	to := rpc.Any("")
	if t.key != "" {
		to = rpc.Key(t.key)
	}
	s, err := p.requests.Open(ctx, p.cfg.Node, to)
	if err != nil {
		cancel()
		return nil, "", err
	}
	resp, err = t.exchange(s)
	if err != nil {
		s.Close()
		cancel()
		return nil, "", err
	}
	resp.Body = &download{body: resp.Body.(*body), s: s, cancel: cancel}
	return resp, s.Peer(), nil
}

// exchange sends the request and returns the response, as received does.
func (t *trip) exchange(s *rpc.ClientStream[part, part]) (*http.Response, error) {
	err := s.Send(&part{Data: t.body, Head: &head{
		Method: t.Method, URI: t.URL.RequestURI(), Host: t.Host, Header: t.Header, Length: t.ContentLength,
	}})
	switch {
	case err != nil, upgraded(t.Header): // Recv says why; the other protocol goes on
	case t.whole:
		_ = s.CloseSend()
	default:
		t.touched = true
		go t.upload(s)
	}
	return received(s, t.Request)
}

// received returns the response that a stream brings, whose body is a *body.
func received(s *rpc.ClientStream[part, part], to *http.Request) (*http.Response, error) {
	first, err := s.Recv()
	switch {
	case err != nil:
		return nil, err
	case first.Down != "":
		return nil, fmt.Errorf("%w at %s", sidecar.ErrNotRunning, s.Peer())
	case first.Head == nil:
		return nil, rpc.Errorf(rpc.Internal, "%s answers without a head", s.Peer())
	case first.Head.Status < 101 || first.Head.Status > 999:
		return nil, rpc.Errorf(rpc.Internal, "%s answers with status %d", s.Peer(), first.Head.Status)
	}
	h := first.Head
	resp := &http.Response{
		Status: http.StatusText(h.Status), StatusCode: h.Status, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: h.Header, ContentLength: h.Length, Request: to,
	}
	if resp.Header == nil {
		resp.Header = http.Header{}
	}
	if len(h.Trailers) > 0 {
		resp.Trailer = make(http.Header)
		for _, name := range h.Trailers {
			resp.Trailer[name] = nil
		}
	}
	resp.Body = &body{data: first.Data, recv: s.Recv, trailer: resp.Trailer}
	return resp, nil
}

// upload sends the body of the request. It ends with the stream.
func (t *trip) upload(s *rpc.ClientStream[part, part]) {
	defer t.Body.Close()
	if send(t.Body, s.Send) != nil {
		s.Close() // the client broke off, so the program must not take what came for the whole
		return
	}
	_ = s.CloseSend()
}

// download is the body of a response, or the other protocol on its connection.
type download struct {
	*body
	s      *rpc.ClientStream[part, part]
	cancel context.CancelFunc
}

// Write implements io.Writer, for other protocols.
func (d *download) Write(p []byte) (int, error) {
	for at := 0; at < len(p); at += chunk {
		if err := d.s.Send(&part{Data: p[at:min(at+chunk, len(p))]}); err != nil {
			return at, err
		}
	}
	return len(p), nil
}

// ReadFrom implements io.ReaderFrom, for other protocols.
func (d *download) ReadFrom(r io.Reader) (int64, error) {
	n := int64(0)
	err := send(r, func(one *part) error {
		n += int64(len(one.Data))
		return d.s.Send(one)
	})
	return n, err
}

// CloseWrite tells the program that the client has sent everything, for other protocols.
func (d *download) CloseWrite() error { return d.s.CloseSend() }

// Close ends the stream.
func (d *download) Close() error {
	d.s.Close()
	d.cancel()
	return nil
}
