package auth

import (
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/base/clientaddr"
	"github.com/meshnode/meshnode/rpc"
)

// isOpen reports whether the listener requires no credentials. Once it is false, it stays false.
func (a *Authenticator) isOpen() bool { return a.whileOpen.Err() == nil }

// CheckLocal refuses a request that may come from another machine, if the listener is open and not Insecure.
// It is for routes that ignore tokens. Authenticate includes this check.
func (a *Authenticator) CheckLocal(r *http.Request) error {
	if !a.isOpen() {
		return nil
	}
	c := CredentialsOf(r)
	c.Token = ""
	return a.checkLocal(&c)
}

func (a *Authenticator) checkLocal(c *Credentials) error {
	// A forwarded request is safe if its token cannot make it an admin: the anonymous token, which a server that renders
	// pages sends with X-Forwarded-For, or a JWT of a real issuer. Anybody can make a JWT for development.
	actsAsUser := c.Token == rpc.Anonymous || a.isJWT(c.Token) && !a.cfg.DevTokens
	switch {
	case a.cfg.Insecure:
		return nil
	case !c.isLocal:
		return refuseOutsider(fmt.Sprintf("the connection from %.64q is not on loopback or a Unix socket", c.remoteAddr))
	case c.forwardingHeader != "" && !actsAsUser:
		return refuseOutsider(fmt.Sprintf("the header %.64s shows that a proxy has forwarded this request", c.forwardingHeader))
	}
	return nil
}

func refuseOutsider(cause string) error {
	return problem.New(http.StatusForbidden, "this gateway has no credentials, so it serves only its own machine, but "+cause+
		"; give the gateway a token (--http-token, or gateway.Access.Tokens), "+
		"or if something else authenticates every client, set --insecure-http (gateway.Access.Insecure)")
}

// isLocal reports whether the addresses of a request prove that its peer is on this machine.
//
// The server's address counts too. Middleware may have copied RemoteAddr from a header, and the sidecar of a service mesh
// connects from loopback to the pod's address.
func isLocal(r *http.Request) bool {
	peer := clientaddr.Parse(r.RemoteAddr)
	switch server := r.Context().Value(http.LocalAddrContextKey).(type) {
	case *net.UnixAddr:
		return !peer.IsValid() || peer.IsLoopback() // The PROXY protocol gives such a connection its client's IP address.
	case net.Addr:
		return peer.IsLoopback() && isLoopback(server)
	}
	return peer.IsLoopback()
}

// forwardingHeader returns the name of a header that proxies add, or "". Not every proxy adds one.
func forwardingHeader(h http.Header) string {
	for name := range h {
		switch name {
		case "Forwarded", "Via", "X-Real-Ip", "True-Client-Ip", "Cf-Connecting-Ip":
			return name
		}
		if strings.HasPrefix(name, "X-Forwarded-") {
			return name
		}
	}
	return ""
}
