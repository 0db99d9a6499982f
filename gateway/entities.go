package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

const defaultEntityPage = 100

// callerFor returns a caller that has the role of a request's sender.
func (g *Gateway) callerFor(r *http.Request) *clientCaller {
	return &clientCaller{g.node, identityOf(r)}
}

// kindMethods checks the kind and the key in a request's path, and returns the kind's built-in
// methods.
func (g *Gateway) kindMethods(r *http.Request) (entityrpc.Methods, error) {
	kind := r.PathValue("kind")
	if err := checkEntity(kind, r.PathValue("key")); err != nil {
		return entityrpc.Methods{}, err
	}
	return entityrpc.Of(kind), g.requireKind(r.Context(), principalOf(r), kind)
}

func checkEntity(kind, key string) error {
	if err := entityrpc.CheckKind(kind); err != nil {
		return badRequest(rpc.AsError(err).Message)
	}
	if n := len(key); n > wire.MaxKey {
		return badRequest(fmt.Sprintf("a key of %d bytes; want at most %d", n, wire.MaxKey))
	}
	return nil
}

func (g *Gateway) requireKind(ctx context.Context, c *principal, kind string) error {
	// A miss of the cache can also mean that the kind is new, or that its hosts do not answer. Users must not learn which kinds exist.
	if !c.isUser() && catalogOf(g.node).KindOf(ctx, kind+".X") == nil {
		if err := entityrpc.RequireKind(ctx, &clientCaller{g.node, c.Identity}, kind); errors.Is(err, rpc.NotFound) {
			return g.unservedError(rpc.AsError(err))
		} else if err != nil {
			return &callError{rpc.AsError(err)}
		}
	}
	return nil
}

func (g *Gateway) listKinds(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	kinds, err := entityrpc.ListKinds(r.Context(), g.callerFor(r))
	return writeResult(w, kinds, err)
}

func pageLimit(q url.Values) (int, error) {
	if !q.Has("limit") {
		return defaultEntityPage, nil
	}
	limit, err := strconv.Atoi(q.Get("limit"))
	if err != nil || limit < 1 || limit > entityrpc.PageSize {
		return 0, badRequest(fmt.Sprintf("the query parameter limit: want a number from 1 to %d", entityrpc.PageSize))
	}
	return limit, nil
}

// findParameters returns the query parameters that findEntities has, and listEntities has not.
func findParameters() []string {
	return []string{"index", "equals", "to", "type", "key_prefix", "reverse", "cursor"}
}

func (g *Gateway) findEntities(w http.ResponseWriter, r *http.Request, q url.Values) (err error) {
	optional := func(name string) *string {
		if !q.Has(name) {
			return nil
		}
		return new(q.Get(name))
	}
	req := entityrpc.FindRequest{
		Index: q.Get("index"), Equals: optional("equals"), Prefix: q.Get("prefix"), From: optional("from"), To: optional("to"),
		Type: q.Get("type"), KeyPrefix: q.Get("key_prefix"), Cursor: q.Get("cursor"),
	}
	if req.Limit, err = pageLimit(q); err != nil {
		return err
	}
	if q.Has("reverse") {
		if req.Reverse, err = parseFlag(q.Get("reverse")); err != nil {
			return badRequest("the query parameter reverse: " + err.Error())
		}
	}
	methods, err := g.kindMethods(r)
	if err != nil {
		return err
	}
	matches, err := methods.Find.Call(r.Context(), g.callerFor(r), &req, rpc.Key(req.KeyPrefix))
	return writeResult(w, matches, err)
}

func (g *Gateway) listEntities(w http.ResponseWriter, r *http.Request, q url.Values) (err error) {
	if q.Has("index") {
		return g.findEntities(w, r, q)
	}
	for _, name := range findParameters() {
		if q.Has(name) {
			return badRequest(fmt.Sprintf("the query parameter %s applies to an index; add index=NAME", name))
		}
	}
	req := entityrpc.ListRequest{Prefix: q.Get("prefix"), From: q.Get("from")}
	if req.Limit, err = pageLimit(q); err != nil {
		return err
	}
	methods, err := g.kindMethods(r)
	if err != nil {
		return err
	}
	page, err := methods.List.Call(r.Context(), g.callerFor(r), &req, rpc.Key(req.Prefix))
	return writeResult(w, page, err)
}

func (g *Gateway) entity(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	methods, err := g.kindMethods(r)
	if err != nil {
		return err
	}
	key := rpc.Key(r.PathValue("key"))
	if r.Method == http.MethodDelete {
		_, err := methods.Delete.Call(r.Context(), g.callerFor(r), nil, key)
		return writeResult(w, nil, err)
	}
	details, err := methods.Inspect.Call(r.Context(), g.callerFor(r), nil, key)
	if err != nil {
		return writeResult(w, nil, err)
	}
	return writeJSON(w, details.Printable())
}

func (g *Gateway) listRows(w http.ResponseWriter, r *http.Request, q url.Values) (err error) {
	req := entityrpc.RowsRequest{Collection: q.Get("collection"), After: q.Get("after")}
	if req.Limit, err = pageLimit(q); err != nil {
		return err
	} else if req.Collection == "" {
		return badRequest("no collection; add ?collection=NAME")
	}
	methods, err := g.kindMethods(r)
	if err != nil {
		return err
	}
	page, err := methods.InspectRows.Call(r.Context(), g.callerFor(r), &req, rpc.Key(r.PathValue("key")))
	if err != nil {
		return writeResult(w, nil, err)
	}
	return writeJSON(w, page.Printable())
}

func (g *Gateway) deleteTimer(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	methods, err := g.kindMethods(r)
	if err != nil {
		return err
	}
	req := entityrpc.TimerRequest{Name: r.PathValue("name")}
	_, err = methods.DeleteTimer.Call(r.Context(), g.callerFor(r), &req, rpc.Key(r.PathValue("key")))
	return writeResult(w, nil, err)
}
