package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/meshnode/meshnode/internal/call/httpstatus"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/rpc"
)

// ServePublic is Serve for a listener on the internet. It accepts only the tokens of Access.JWT, and serves
// only the users' endpoints and bare health checks. Limits apply to it separately, so it cannot starve Serve.
func (g *Gateway) ServePublic(ctx context.Context, l net.Listener, tlsConfig *tls.Config) error {
	return g.public.Serve(ctx, l, nil, tlsConfig)
}

// isPublic reports whether g is the gateway behind ServePublic, which has no public gateway of its own.
func (g *Gateway) isPublic() bool { return g.public == nil }

func (c *principal) isUser() bool { return c.Role == rpc.RoleUser }

// servesUsers is an allowlist, so that a new route is closed to users.
func (rt *route) servesUsers() bool {
	return slices.Contains([]string{connectPath, "/v1/call/{method}", "/v1/entities/{kind}", "/v1/entities/{kind}/{key}/events", "/livez", "/readyz"}, rt.path)
}

// checkUserParameters rejects the call parameters that steer routing, priorities or metadata.
func checkUserParameters(h http.Header, q url.Values) error {
	names := slices.Collect(maps.Keys(q))
	for header := range h {
		if name, ok := strings.CutPrefix(header, headerPrefix); ok {
			names = append(names, strings.ToLower(name))
		}
	}
	for _, name := range names {
		if !slices.Contains([]string{"key", "timeout", "call-id", "retry", "durable", "delay"}, name) {
			return &httpError{status: http.StatusForbidden, text: fmt.Sprintf("a user cannot set the parameter %.64q", name)}
		}
	}
	return nil
}

// admitUser decides a user's HTTP request before its body is read or its kind is looked up, so that a
// refusal does not tell what exists.
func (g *Gateway) admitUser(c *principal, r *http.Request, rt *route, q url.Values) error {
	if rt.id == "call" {
		params, err := parseParams(r, q)
		if err != nil {
			return err
		} else if _, err := params.spec(r.PathValue("method"), false); err != nil { // denials log the name
			return err
		}
		return g.admit(c, r.PathValue("method"), params.dest.Key)
	}
	methods, err := g.kindMethods(r)
	switch {
	case err != nil:
		return err
	case rt.events:
		return g.admit(c, methods.Watch.Spec().Name(), r.PathValue("key"))
	case q.Has("index"):
		return g.admit(c, methods.Find.Spec().Name(), q.Get("key_prefix"))
	}
	return g.admit(c, methods.List.Spec().Name(), q.Get("prefix"))
}

// admit applies the rate limit and the policy to a user's call. The node that serves it checks the policy again.
func (g *Gateway) admit(c *principal, method, key string) error {
	if !c.isUser() {
		return nil
	}
	if !g.rates.allow(c.Name, g.cfg.Limits.UserRate) {
		g.stats.usersLimited.Add(1)
		return retryLater(http.StatusTooManyRequests, "this user makes too many calls; try again")
	}
	if denied := extension.Of(g.node).Policy.Check(c.Identity, method, key); denied != nil {
		return &callError{denied}
	}
	return nil
}

// maxRequest returns the size in bytes of the largest request that c may send.
func (g *Gateway) maxRequest(c *principal) int {
	if c.isUser() {
		return min(g.cfg.Limits.UserBody, g.cfg.Limits.MaxBody)
	}
	return g.cfg.Limits.MaxBody
}

// burstSeconds is the time in which an empty token bucket fills.
const burstSeconds = 2

// userRates holds the token buckets of the recently active users.
//
// Invariant: a bucket is dropped only after burstSeconds without use, when it equals a new one.
type userRates struct {
	mu                sync.Mutex
	current, previous map[string]*rate.Limiter
	rotated           time.Time
}

func (u *userRates) allow(user string, perSecond int) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now()
	if now.Sub(u.rotated) > burstSeconds*time.Second {
		u.current, u.previous, u.rotated = make(map[string]*rate.Limiter), u.current, now
	}
	bucket := u.current[user]
	if bucket == nil {
		if bucket = u.previous[user]; bucket == nil {
			bucket = rate.NewLimiter(rate.Limit(perSecond), burstSeconds*perSecond)
		}
		u.current[user] = bucket
	}
	return bucket.AllowN(now, 1)
}

// problem is problemOf, without internals for users.
func (c *principal) problem(err error) problem { return problemOf(http.Header{}, c.redact(err)) }

// redact removes the text and data from an error for a user, unless the gateway or a handler has rejected
// the request itself. Other errors may name nodes and addresses, or quote exceptions and the store.
func (c *principal) redact(err error) error {
	if _, own := err.(*httpError); own || err == nil || !c.isUser() {
		return err
	} else if failed, ok := err.(*callError); ok {
		return &callError{redacted(*failed.err)}
	}
	return redacted(*rpc.AsError(err))
}

func redacted(e rpc.Error) *rpc.Error {
	rejected := (&callError{&e}).outcome() == outcomeAnswered && httpstatus.Of(&e) < httpstatus.ClientClosed && e.Code != rpc.NotOwner
	switch {
	case !rejected && e.Code == rpc.PermissionDenied:
		e.Message, e.Detail = "this user may not use this method with this key", nil
	case !rejected:
		e.Message, e.Detail = "", nil
	case e.Code == rpc.Aborted && e.RetryAfter == rpc.NeverRetry: // a broken streamed reply quotes the transport's error
		e.Message = ""
	case e.Code == rpc.ResourceExhausted && strings.Contains(e.Message, "node "): // a handler has passed on a node's overload
		e.Message = ""
	}
	return &e
}
