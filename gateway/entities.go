package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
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
	if err := entityrpc.CheckKind(kind); err != nil {
		return entityrpc.Methods{}, badRequest(rpc.AsError(err).Message)
	}
	if n := len(r.PathValue("key")); n > wire.MaxKey {
		return entityrpc.Methods{}, badRequest(fmt.Sprintf("a key of %d bytes; want at most %d", n, wire.MaxKey))
	}
	// A miss of the cache can also mean that the kind is new, or that its hosts do not answer.
	if entityrpc.CatalogOf(g.node).KindOf(r.Context(), kind+".X") == nil {
		if err := entityrpc.RequireKind(r.Context(), g.callerFor(r), kind); errors.Is(err, rpc.NotFound) {
			return entityrpc.Methods{}, g.unservedError(rpc.AsError(err))
		} else if err != nil {
			return entityrpc.Methods{}, &callError{rpc.AsError(err)}
		}
	}
	return entityrpc.Of(kind), nil
}

func (g *Gateway) listKinds(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	kinds, err := entityrpc.ListKinds(r.Context(), g.callerFor(r))
	return writeResult(w, kinds, err)
}

func (g *Gateway) listEntities(w http.ResponseWriter, r *http.Request, q url.Values) (err error) {
	req := entityrpc.ListRequest{Prefix: q.Get("prefix"), From: q.Get("from"), Limit: defaultEntityPage}
	if q.Has("limit") {
		if req.Limit, err = strconv.Atoi(q.Get("limit")); err != nil || req.Limit < 1 || req.Limit > entityrpc.PageSize {
			return badRequest(fmt.Sprintf("the query parameter limit: want a number from 1 to %d", entityrpc.PageSize))
		}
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

func (g *Gateway) deleteTimer(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	methods, err := g.kindMethods(r)
	if err != nil {
		return err
	}
	req := entityrpc.TimerRequest{Name: r.PathValue("name")}
	_, err = methods.DeleteTimer.Call(r.Context(), g.callerFor(r), &req, rpc.Key(r.PathValue("key")))
	return writeResult(w, nil, err)
}
