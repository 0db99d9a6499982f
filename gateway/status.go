package gateway

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/internal/observability/overview"
	"github.com/meshnode/meshnode/rpc"
)

// callLocal calls a method on this node, on behalf of the HTTP client.
func callLocal[Req, Reply any](g *Gateway, r *http.Request, m rpc.Method[Req, Reply], req *Req) (*Reply, error) {
	reply, err := m.Call(r.Context(), g.node, req, rpc.Peer(g.node.Name()), rpc.OnBehalf(identityOf(r)))
	if err != nil {
		return nil, &callError{rpc.AsError(err)}
	}
	return reply, nil
}

// callAll calls a method on all members, with a short timeout so that an unresponsive member does
// not stall the response.
func callAll[Req, Reply any](g *Gateway, r *http.Request, m rpc.Method[Req, Reply], req *Req) ([]rpc.Result[Reply], error) {
	all, err := m.Gather(r.Context(), g.node, req, rpc.OnBehalf(identityOf(r)), rpc.Timeout(overview.MemberTimeout))
	if err != nil {
		return nil, &callError{rpc.AsError(err)}
	}
	return all, nil
}

func (g *Gateway) ring(w http.ResponseWriter, r *http.Request, q url.Values) error {
	reply, err := callLocal(g, r, adminrpc.Ring, &adminrpc.RingRequest{Service: q.Get("service")})
	if err != nil {
		return err
	}
	return writeJSON(w, reply)
}

func (g *Gateway) members(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	reply, err := callLocal(g, r, admin.Members, &admin.MembersRequest{})
	if err != nil {
		return err
	}
	return writeJSON(w, reply.Members)
}

func (g *Gateway) counters(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	reply, err := callLocal(g, r, adminrpc.Stats, &adminrpc.StatsRequest{})
	if err != nil {
		return err
	}
	return writeJSON(w, reply.Counters)
}

func (g *Gateway) owners(w http.ResponseWriter, r *http.Request, q url.Values) error {
	req := adminrpc.OwnerRequest{Keys: q["key"], Service: q.Get("service")}
	if len(req.Keys) == 0 {
		return badRequest("no key; add ?key=KEY, several times for several keys")
	}
	if text := q.Get("n"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > 1000 {
			return badRequest("the query parameter n: want how many owners of each key to name, 1 to 1000")
		}
		req.N = n
	}
	reply, err := callLocal(g, r, adminrpc.Owner, &req)
	if err != nil {
		return err
	}
	for i := range reply.Owners { // [] instead of null for no owners
		reply.Owners[i].Owners = append([]string{}, reply.Owners[i].Owners...)
	}
	return writeJSON(w, reply.Owners)
}

type (
	// explanation is the response of /v1/explain: how each member routes one key.
	explanation struct {
		Key     string                  `json:"key"`
		Agree   bool                    `json:"agree"` // all responded, are ready, and have the same table and members
		Members []adminrpc.ExplainReply `json:"members"`
		Silent  []memberError           `json:"silent"` // members that did not respond
	}
	memberError struct {
		Node  string `json:"node"`
		Error string `json:"error"`
	}
)

func (g *Gateway) explain(w http.ResponseWriter, r *http.Request, q url.Values) error {
	if !q.Has("key") {
		return badRequest("no key; add ?key=KEY")
	}
	key := q.Get("key")
	all, err := callAll(g, r, adminrpc.Explain, &adminrpc.ExplainRequest{Key: key, Service: q.Get("service")})
	if err != nil {
		return err
	}
	if len(all) > 0 && !slices.ContainsFunc(all, func(one rpc.Result[adminrpc.ExplainReply]) bool { return rpc.CodeOf(one.Err) != rpc.NotFound }) {
		return &callError{rpc.AsError(all[0].Err)} // no member knows the service
	}
	x := explanation{Key: key, Agree: true, Members: []adminrpc.ExplainReply{}, Silent: []memberError{}}
	for _, one := range all {
		if one.Err != nil {
			x.Agree, x.Silent = false, append(x.Silent, memberError{one.Peer, one.Err.Error()})
			continue
		}
		x.Members = append(x.Members, *one.Reply)
		first, this := &x.Members[0], one.Reply
		x.Agree = x.Agree && this.Ready && this.Fingerprint == first.Fingerprint && this.MembersDigest == first.MembersDigest
	}
	return writeJSON(w, x)
}

func (g *Gateway) live(w http.ResponseWriter, _ *http.Request, _ url.Values) error {
	return writeText(w, http.StatusOK, "ok\n")
}

func (g *Gateway) ready(w http.ResponseWriter, _ *http.Request, _ url.Values) error {
	if ready, why := g.node.Healthy(); !ready && g.isPublic() {
		return writeText(w, http.StatusServiceUnavailable, "not ready\n")
	} else if !ready {
		return writeText(w, http.StatusServiceUnavailable, "not ready: "+why+"\n")
	}
	return writeText(w, http.StatusOK, "ready\n")
}

func (g *Gateway) metrics(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	g.scrape.ServeHTTP(w, r)
	return nil
}
