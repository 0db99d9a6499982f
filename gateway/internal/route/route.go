// Package route holds the table of a listener's endpoints, and checks each request before its handler runs.
//
// Router.dispatch has the checks in their order: the origin, the credential, the route's audience, the quota of
// connections, the HTTP method and the query.
package route

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/gateway/internal/auth"
	"github.com/meshnode/meshnode/gateway/internal/problem"
)

// Route is an endpoint, with what the index and the OpenAPI document say about it.
//
// Invariant: Serve runs only for a client in Audience, with one of Methods, and with no other parameters than Query.
type Route struct {
	ID       string   // operationId in the OpenAPI document
	Path     string   // pattern of http.ServeMux, without a method
	Methods  []string // allowed HTTP methods
	Audience Audience
	Summary  string
	Reply    Schema // of the JSON response; nil if it has none

	Query         []string // names of the query parameters
	RepeatedQuery bool     // a parameter may occur several times
	Events        bool     // responds with a stream, which ends when the client's credential does
	Upgrades      bool     // accepts a WebSocket

	Serve Handler
}

// Audience says which clients reach a route. The zero value is the narrowest, so a new route is closed to users.
type Audience uint8

const (
	// Backends have a token or a certificate, or use a listener that requires none. The node that serves their calls
	// checks their role.
	Backends Audience = iota
	BackendsAndUsers
	BackendsAndScrapers // also the tokens that are limited to the metrics
	Anyone              // the router does not authenticate the client
)

// Handler serves a request. It returns an error only if it has not responded; the router then writes the problem.
type Handler func(w http.ResponseWriter, r *Request) error

// Request is an HTTP request that has passed the router's checks.
type Request struct {
	*http.Request
	Query url.Values
	Who   auth.Principal // zero if the audience is Anyone
}

// IsWebSocket reports whether the client asks for an upgrade.
func (r *Request) IsWebSocket() bool { return strings.EqualFold(r.Header.Get("Upgrade"), "websocket") }

// Schema is a JSON Schema.
type Schema = map[string]any

// Ref refers to a schema of package openapi.
func Ref(name string) Schema { return Schema{"$ref": "#/components/schemas/" + name} }

func ArrayOf(name string) Schema { return Schema{"type": "array", "items": Ref(name)} }

// Wildcard returns the name of a path's segment such as "{key}". ok is false for a literal segment.
func Wildcard(segment string) (name string, ok bool) {
	return strings.Trim(segment, "{}"), strings.HasPrefix(segment, "{")
}

func (rt *Route) checkAudience(who *auth.Principal) error {
	if who.IsAnonymous() && rt.Audience != BackendsAndUsers {
		return auth.Unauthorized("this path needs a token or a certificate")
	}
	if who.IsUser() && rt.Audience != BackendsAndUsers {
		return problem.New(http.StatusForbidden, "the role user does not allow this path")
	}
	if rt.Audience == BackendsAndScrapers {
		return nil
	}
	return who.RefuseMetricsOnly()
}

// checkMethod rejects HTTP methods that the route does not support, and GETs with a body.
func (rt *Route) checkMethod(r *http.Request) error {
	if rt.Path == "/" && r.URL.Path != "/" {
		return nil // no route matched, which is 404 for any method
	}
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	if !slices.Contains(rt.Methods, method) {
		return &problem.Refusal{
			Status: http.StatusMethodNotAllowed,
			Text:   "want " + strings.Join(rt.Methods, " or "),
			Allow:  strings.Join(rt.Methods, ", "),
		}
	}
	if method == http.MethodGet && r.ContentLength != 0 { // net/http detects a disconnect only once the body is read
		return problem.BadRequest("a GET has no body here")
	}
	return nil
}

// parseQuery rejects unknown and repeated names, so that a typo is not silently ignored.
func (rt *Route) parseQuery(raw string) (url.Values, error) {
	if raw == "" {
		return nil, nil
	}
	q, err := url.ParseQuery(raw)
	if err != nil {
		return nil, problem.BadRequest("the query cannot be read: " + err.Error())
	}
	for name, values := range q {
		if !slices.Contains(rt.Query, name) {
			known := "there is none"
			if len(rt.Query) > 0 {
				known = "there are " + strings.Join(rt.Query, ", ")
			}
			return nil, problem.BadRequest(fmt.Sprintf("no query parameter is called %.64q; %s", name, known))
		}
		if len(values) > 1 && !rt.RepeatedQuery {
			return nil, problem.BadRequest(fmt.Sprintf("the query has %s %d times; want it once", name, len(values)))
		}
	}
	return q, nil
}

// matches reports whether the route's path has the given segments.
func (rt *Route) matches(segments []string) bool {
	return slices.EqualFunc(strings.Split(rt.Path, "/"), segments, func(pattern, segment string) bool {
		_, isWildcard := Wildcard(pattern)
		return pattern == segment || isWildcard && segment != ""
	})
}
