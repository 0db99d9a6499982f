package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/http1"
	"github.com/meshnode/meshnode/membership"
)

// Affinity keeps a session on the node that started it. It is for ids that the app chooses, which
// cannot be hashed. The client stores "TOKEN~VALUE" in a cookie or a header. TOKEN names the node,
// and VALUE, which may be empty, is what the app has set there. The app sees only VALUE.
//
// Invariant: at most one of cookie and header is set.
type Affinity struct{ cookie, header string }

// ParseAffinity parses "cookie:NAME" or "header:NAME". Its error is a *RouteError.
func ParseAffinity(text string) (Affinity, error) {
	switch kind, name, _ := strings.Cut(text, ":"); kind {
	case "cookie":
		return Affinity{cookie: name}, locate(checkName(name, "a cookie, as in cookie:mesh"), text, kind)
	case "header":
		return Affinity{header: name}, locate(checkName(name, "a header, as in header:Mcp-Session-Id"), text, kind)
	}
	return Affinity{}, &RouteError{text, 0, "want cookie:NAME or header:NAME"}
}

// session is what a request says about its affinity.
type session struct {
	node  string // the member that its token names; empty: none
	value string // the app's part
}

const tokenLength = 16

// tokenOf returns the token of a node.
func tokenOf(name string) string {
	sum := sha256.Sum256([]byte("meshnode affinity " + name))
	return hex.EncodeToString(sum[:tokenLength/2])
}

func wrap(node, value string) string { return tokenOf(node) + "~" + value }

// nodeTokens maps tokens to the names of the members in one snapshot. It is immutable.
type nodeTokens struct {
	of    *membership.Snapshot
	names map[string]string
}

// unwrap splits the result of wrap. It returns other text unchanged, as the value.
func (p *Proxy) unwrap(text string) session {
	token, value, ok := strings.Cut(text, "~")
	if !ok || len(token) != tokenLength || strings.Trim(token, "0123456789abcdef") != "" {
		return session{value: text}
	}
	members, tokens := p.cfg.Node.Members(), p.tokens.Load()
	if tokens == nil || tokens.of != members {
		tokens = &nodeTokens{members, make(map[string]string, len(members.Members))}
		for _, m := range members.Members {
			tokens.names[tokenOf(m.Name)] = m.Name
		}
		p.tokens.Store(tokens)
	}
	return session{tokens.names[token], value}
}

// readSession sets x.session, and removes the token from the request.
func (p *Proxy) readSession(x *exchange) {
	a := p.cfg.Affinity
	if a == (Affinity{}) {
		return
	}
	found := false
	unwrap := func(text string) string {
		s := p.unwrap(text)
		if !found {
			x.session, found = s, true
		}
		return s.value
	}
	for i, f := range x.req.Fields {
		switch {
		case f.Is(a.header):
			x.req.Fields[i].Value = unwrap(f.Value)
		case f.Is("Cookie") && a.cookie != "":
			x.req.Fields[i].Value = editCookie(f.Value, a.cookie, unwrap)
		}
	}
	x.req.Fields = slices.DeleteFunc(x.req.Fields, func(f http1.Field) bool { return f.Value == "" && f.Is("Cookie") })
}

// editCookie edits the cookies of one name in a Cookie header. It removes those that become empty.
func editCookie(header, name string, edit func(string) string) string {
	var kept []string
	for pair := range strings.SplitSeq(header, ";") {
		pair = strings.TrimSpace(pair)
		if value, ok := strings.CutPrefix(pair, name+"="); !ok {
			kept = append(kept, pair)
		} else if value = edit(value); value != "" {
			kept = append(kept, name+"="+value)
		}
	}
	return strings.Join(kept, "; ")
}

// pinSession adds the token of the node that has answered to the response.
func (p *Proxy) pinSession(x *exchange) {
	a := p.cfg.Affinity
	if a == (Affinity{}) {
		return
	}
	// Only the app can renew a cookie that has its value, because only it knows the attributes.
	needsCookie := a.cookie != "" && x.key == "" && x.session.node != x.node && x.session.value == ""
	for i, f := range x.resp.Fields {
		if f.Is(a.header) {
			x.resp.Fields[i].Value = wrap(x.node, f.Value)
		} else if rest, ok := strings.CutPrefix(f.Value, a.cookie+"="); ok && a.cookie != "" && f.Is("Set-Cookie") {
			x.resp.Fields[i].Value, needsCookie = a.cookie+"="+wrap(x.node, rest), false
		}
	}
	if needsCookie {
		attributes := "; Path=/; HttpOnly; SameSite=Lax"
		if x.secure {
			attributes += "; Secure"
		}
		x.resp.Fields.Add("Set-Cookie", a.cookie+"="+wrap(x.node, "")+attributes)
	}
}
