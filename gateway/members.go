package gateway

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/hotkeys"
	"github.com/meshnode/meshnode/rpc"
)

// changeMember calls a method of the named member on behalf of the client, and responds with 204.
func changeMember[Req any](g *Gateway, w http.ResponseWriter, r *http.Request, member string, m rpc.Method[Req, struct{}], req *Req) error {
	_, err := m.Call(r.Context(), g.node, req, rpc.Peer(member), rpc.OnBehalf(identityOf(r)))
	return writeResult(w, nil, err)
}

func (g *Gateway) drainMember(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	return changeMember(g, w, r, r.PathValue("member"), admin.Drain, nil)
}

func (g *Gateway) uncordonMember(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	return changeMember(g, w, r, r.PathValue("member"), admin.Uncordon, nil)
}

func (g *Gateway) evictMember(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	return changeMember(g, w, r, g.node.Name(), admin.Evict, new(r.PathValue("member")))
}

func (g *Gateway) setWeight(w http.ResponseWriter, r *http.Request, q url.Values) error {
	weight, err := strconv.ParseFloat(q.Get("to"), 64)
	if err != nil {
		return badRequest("want the new weight, as in ?to=2")
	}
	return changeMember(g, w, r, r.PathValue("member"), admin.SetWeight, &weight)
}

func (g *Gateway) setRollout(w http.ResponseWriter, r *http.Request, q url.Values) error {
	percent, err := strconv.Atoi(q.Get("percent"))
	if err != nil || q.Get("version") == "" {
		return badRequest("want an app version and a percentage, as in ?version=v2&percent=10")
	}
	return changeMember(g, w, r, g.node.Name(), admin.SetRollout, &admin.Rollout{Service: r.PathValue("service"), Version: q.Get("version"), Percent: percent})
}

func (g *Gateway) clearRollout(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	return changeMember(g, w, r, g.node.Name(), admin.SetRollout, &admin.Rollout{Service: r.PathValue("service")})
}

type hotKeyList struct {
	Keys   []adminrpc.HotKey `json:"keys"`
	Silent []memberError     `json:"silent"` // members that did not respond
}

func (g *Gateway) hotKeys(w http.ResponseWriter, r *http.Request, q url.Values) error {
	all, err := callAll(g, r, adminrpc.Activity, &adminrpc.ActivityRequest{})
	if err != nil {
		return err
	}
	list := hotKeyList{Silent: []memberError{}}
	for _, one := range all {
		if one.Err != nil {
			list.Silent = append(list.Silent, memberError{one.Peer, one.Err.Error()})
		} else {
			list.Keys = append(list.Keys, one.Reply.HotKeys...)
		}
	}
	list.Keys = slices.DeleteFunc(hotkeys.Merge(list.Keys), func(k adminrpc.HotKey) bool { return q.Has("service") && k.Service != q.Get("service") })
	return writeJSON(w, list)
}
