package sidecar

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/meshnode/meshnode/internal/entities/apps/appproto"
)

// errNoKinds means that an app answers over HTTP, but announces no kinds.
var errNoKinds = errors.New("the app announces no entities; an HTTP app without an SDK needs --entity, --serve or --proxy")

// discover reads the manifest of an HTTP app, and serves its kinds. It does not ask an app that --serve or --proxy
// describes.
func (e *entities) discover(ctx context.Context) error {
	unmodified := len(e.cfg.Kinds) == 0 && (len(e.app.cfg.Services) > 0 || e.app.cfg.Proxied != "")
	if unmodified || e.overConnection() {
		return nil
	}
	release := e.acquire()
	plain := e.plain
	declared := e.declared
	release()
	if plain {
		return nil
	}
	resp, err := e.app.get(ctx, appproto.ManifestPath)
	if err != nil && len(e.cfg.Kinds) == 0 {
		return err
	}
	var kinds []appproto.Kind
	if err == nil && resp.status == http.StatusOK {
		kinds, err = appproto.ParseManifest(resp.body)
	} else {
		err = appproto.ErrNoManifest
	}
	switch {
	case err == nil && len(kinds) > 0:
		if !e.app.h2c {
			e.app.dialer.harmless.Store(new(e.app.cfg.URL + appproto.ManifestPath))
		}
		return e.declare(kinds)
	case err != nil && err != appproto.ErrNoManifest:
		return fmt.Errorf("invalid manifest: %w", err)
	case len(e.cfg.Kinds) == 0:
		return errNoKinds
	}
	if err := e.declare(declared); err != nil {
		return err
	}
	defer e.acquire()()
	e.plain = resp.status != 0 && (resp.status < 500 || resp.status == http.StatusNotImplemented) // otherwise it may have one later
	return nil
}

func (e *entities) Refresh(ctx context.Context) { _ = e.discover(ctx) } // the next health check reports an error

// transportError classifies a failure of the HTTP connection.
func (e *entities) transportError(ctx context.Context, err error) error {
	if e.app.refused(err) {
		return cmp.Or(ctx.Err(), appproto.ErrRetry)
	}
	return cmp.Or(ctx.Err(), appproto.ErrBroken)
}

// post runs a handler of an app without an SDK. Such an app cannot ask whether its state is committed, so it
// sees only committed states.
func (e *entities) post(ctx context.Context, req *appproto.Request) (*appproto.Response, error) {
	version, err := req.Run.Version(ctx)
	if err != nil {
		return nil, err
	}
	defer e.app.Track()()
	requestCtx, done := e.app.dialer.forCall(ctx)
	defer done()
	r, err := http.NewRequestWithContext(requestCtx, http.MethodPost, e.app.cfg.URL+"/"+url.PathEscape(req.Method), bytes.NewReader(req.Body(version)))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", mediaJSON)
	setInfoHeaders(ctx, r.Header)
	resp, err := e.app.client.Transport.RoundTrip(r)
	if err != nil {
		return nil, e.transportError(ctx, err)
	}
	defer resp.Body.Close()
	e.app.Responded()
	failed := resp.StatusCode < 200 || resp.StatusCode > 299
	if !failed && strings.HasPrefix(resp.Header.Get("Content-Type"), mediaNDJSON) {
		return readStream(ctx, resp.Body, req.Run.SendChunk)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, appproto.MaxResponse+1))
	switch {
	case err != nil:
		return nil, e.transportError(ctx, err)
	case failed:
		return nil, statusError(resp, body)
	case len(body) > appproto.MaxResponse:
		return nil, errTooLong("the body")
	}
	return appproto.ParseResponse(body)
}

func errTooLong(part string) error {
	return appproto.BadValuef(part, "more than %d bytes; a state may have %d", appproto.MaxResponse, appproto.MaxState)
}

// readStream passes the chunks of a streamed reply to chunk, and returns the final response.
func readStream(ctx context.Context, body io.Reader, chunk func([]byte) error) (*appproto.Response, error) {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, appproto.MaxResponse)
	for lines.Scan() {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		line, err := appproto.ParseLine(lines.Bytes())
		switch {
		case err != nil && lines.Err() != nil: // the line was cut off
			return nil, cmp.Or(ctx.Err(), appproto.ErrBroken)
		case err != nil:
			return nil, err
		case line.Done != nil:
			lines.Scan() // reading the EOF lets the connection be reused
			return line.Done, nil
		case line.Problem != nil:
			return nil, line.Problem
		}
		if err := chunk(line.Chunk); err != nil {
			return nil, err
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return nil, errTooLong("a line")
	}
	return nil, cmp.Or(ctx.Err(), appproto.ErrBroken)
}
