package sidecar

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/entities/appproto"
	"github.com/meshnode/meshnode/node"
)

type EntityConfig struct {
	Host  appproto.Host
	Kinds []appproto.Kind // served even if the app has no manifest
}

const (
	// restartGrace is how long an unreachable app keeps its entities. Their calls wait meanwhile. A
	// restart therefore moves no state, and a call that crashes one app does not reach the others.
	restartGrace = 2 * time.Second
	// minHang is how long an app with a manifest may be unresponsive before its node restarts it.
	minHang     = 10 * time.Second
	maxManifest = 1 << 20

	mediaNDJSON = "application/x-ndjson"
)

// entities serves kinds through an App. It implements appproto.App.
//
// Invariant: the node announces exactly the kinds in declared as up, and only while serving is set.
type entities struct {
	app      *App
	node     *node.Node
	cfg      EntityConfig
	suspects suspects
	rejected atomic.Bool // the latest declaration has failed, so the app gets no calls

	lock     chan struct{} // guards the fields below; not a mutex, because announcing waits for a timer
	declared []appproto.Kind
	serving  bool
	// plain means that the running app has no manifest, so it is not asked again.
	plain     bool
	downSince time.Time // of the first failed health check in a row; zero if the last one passed
}

// ServeEntities makes n serve the app's kinds once it is healthy: those of cfg, and those that its
// manifest announces. Call it before Watch or Child.Run. Even the kinds of cfg wait for the app,
// because its manifest may declare their storage.
func (a *App) ServeEntities(n *node.Node, cfg EntityConfig) error {
	a.entities = &entities{app: a, node: n, cfg: cfg, lock: make(chan struct{}, 1)}
	return a.entities.checkNames(cfg.Kinds)
}

func (e *entities) checkNames(kinds []appproto.Kind) error {
	for _, k := range kinds {
		if slices.Contains(e.app.cfg.Services, k.Name) || k.Name == e.app.cfg.Proxied {
			return fmt.Errorf("%s cannot be both a kind and a plain service", k.Name)
		}
	}
	return nil
}

func (e *entities) acquire() (release func()) {
	e.lock <- struct{}{}
	return func() { <-e.lock }
}

// declare serves the kinds of a manifest and of the configuration, and withdraws all others.
func (e *entities) declare(kinds []appproto.Kind) (err error) {
	defer e.acquire()()
	defer func() { e.rejected.Store(err != nil) }()
	for _, k := range e.cfg.Kinds {
		if i := slices.Index(namesOf(kinds), k.Name); i < 0 {
			kinds = append(kinds, k)
		} else if k.Memory && !kinds[i].Memory {
			return fmt.Errorf(`the app declares %s durable, but the node has --entity %[1]s:memory; remove the suffix, or declare storage "memory"`, k.Name)
		}
	}
	if !e.rejected.Load() && reflect.DeepEqual(kinds, e.declared) {
		return nil
	}
	if err := e.checkNames(kinds); err != nil {
		return err
	}
	for _, k := range kinds {
		if !hasKind(e.declared, k.Name) {
			e.announce(k.Name, false)
		}
		if err := e.cfg.Host.Serve(k, e); err != nil {
			return fmt.Errorf("cannot serve the kind %s: %w", k.Name, err)
		}
	}
	for _, k := range slices.Concat(e.declared, kinds) {
		e.announce(k.Name, e.serving && hasKind(kinds, k.Name))
	}
	e.declared = kinds
	e.app.cfg.Logger.Info().Strs("kinds", namesOf(kinds)).Msg("serving entities through the app")
	return nil
}

func namesOf(kinds []appproto.Kind) (names []string) {
	for _, k := range kinds {
		names = append(names, k.Name)
	}
	return names
}

func hasKind(kinds []appproto.Kind, name string) bool { return slices.Contains(namesOf(kinds), name) }

func (e *entities) announce(kind string, up bool) { e.app.announce(e.node, kind, up) }

// observe updates the announcement after a health check. reachable is the result of that check, and
// healthy is the app's status, which also considers earlier checks and crash loops.
func (e *entities) observe(reachable, healthy bool) {
	defer e.acquire()()
	if reachable {
		e.downSince = time.Time{}
	} else if e.plain = false; e.downSince.IsZero() {
		e.downSince = time.Now()
	}
	serving := healthy || e.serving && (reachable || time.Since(e.downSince) < restartGrace)
	if serving != e.serving {
		e.serving = serving
		for _, k := range e.declared {
			e.announce(k.Name, serving)
		}
	}
}

// hung reports whether the app has failed its health checks for longer than any of its calls may
// take. It then starts counting anew.
func (e *entities) hung() bool {
	defer e.acquire()()
	limit := minHang
	for _, k := range e.declared {
		for _, m := range k.Methods {
			limit = max(limit, m.Timeout)
		}
	}
	if len(e.declared) == 0 || e.downSince.IsZero() || time.Since(e.downSince) < limit {
		return false
	}
	e.downSince = time.Now().Add(-restartGrace)
	return true
}

// errNoKinds means that an app answers over HTTP, but announces no kinds.
var errNoKinds = errors.New("the app announces no entities; an HTTP app without an SDK needs --entity, --serve or --proxy")

// discover reads the app's manifest, and serves its kinds.
func (e *entities) discover(ctx context.Context) error {
	release := e.acquire()
	plain, declared := e.plain, e.declared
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

func (e *entities) Invoke(ctx context.Context, req *appproto.Request) (*appproto.Response, error) {
	if e.rejected.Load() {
		return nil, appproto.ErrRetry
	}
	defer e.app.Track()()
	attempt, err := e.suspects.admit(ctx, callKey{req.Method, req.Key}, func() bool {
		_, err := e.app.get(ctx, appproto.ManifestPath) // a dying process may still accept connections
		return err == nil || len(e.cfg.Kinds) > 0 && e.app.checkHealth(ctx) == nil
	})
	if err != nil {
		return nil, err
	}
	defer attempt.release()
	resp, err := e.post(ctx, req)
	broken, isBroken := errors.AsType[brokenError](err)
	switch {
	case !isBroken:
		attempt.answered()
		return resp, err
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case e.app.refused(broken.error):
		return nil, appproto.ErrRetry
	}
	return nil, attempt.crashed()
}

// brokenError is a failure of the connection to the app.
type brokenError struct{ error }

func (e *entities) post(ctx context.Context, req *appproto.Request) (*appproto.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, e.app.cfg.URL+"/"+url.PathEscape(req.Method), bytes.NewReader(req.Body()))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", mediaJSON)
	setInfoHeaders(ctx, r.Header)
	resp, err := e.app.client.Transport.RoundTrip(r)
	if err != nil {
		return nil, brokenError{err}
	}
	defer resp.Body.Close()
	failed := resp.StatusCode < 200 || resp.StatusCode > 299
	if !failed && strings.HasPrefix(resp.Header.Get("Content-Type"), mediaNDJSON) {
		return readStream(resp.Body, req.Chunk)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, appproto.MaxResponse+1))
	switch {
	case err != nil:
		return nil, brokenError{err}
	case failed:
		return nil, statusError(resp, body)
	case len(body) > appproto.MaxResponse:
		return nil, errTooLong("the body")
	}
	return appproto.ParseResponse(body)
}

func errTooLong(part string) error {
	return appproto.Invalidf(part, "more than %d bytes; a state may have %d", appproto.MaxResponse, appproto.MaxState)
}

// readStream passes the chunks of a streamed reply to chunk, and returns the final response.
func readStream(body io.Reader, chunk func([]byte) error) (*appproto.Response, error) {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, appproto.MaxResponse)
	for lines.Scan() {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		line, err := appproto.ParseLine(lines.Bytes())
		switch {
		case err != nil && lines.Err() != nil: // the line was cut off
			return nil, brokenError{lines.Err()}
		case err != nil:
			return nil, err
		case line.Done != nil:
			lines.Scan() // reading the EOF lets the connection be reused
			return line.Done, nil
		case line.Problem != nil:
			return nil, statusError(&http.Response{StatusCode: line.Status, Header: http.Header{"Content-Type": {"application/problem+json"}}}, line.Problem)
		}
		if err := chunk(line.Chunk); err != nil {
			return nil, err
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return nil, errTooLong("a line")
	}
	return nil, brokenError{io.ErrUnexpectedEOF}
}
