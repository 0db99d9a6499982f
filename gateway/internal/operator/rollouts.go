package operator

import (
	"net/http"
	"strconv"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/respond"
	"github.com/meshnode/meshnode/gateway/internal/route"
)

func (a *api) rolloutRoutes() []route.Route {
	return []route.Route{
		{
			ID:      "listRollouts",
			Path:    "/v1/rollouts",
			Methods: []string{http.MethodGet},
			Summary: "The rollouts, with the keys, errors and latency of each app version.",
			Reply:   route.ArrayOf("Rollout"),
			Serve:   a.listRollouts,
		},
		{
			ID:      "setRollout",
			Path:    "/v1/rollouts/{service}/set",
			Methods: []string{http.MethodPost},
			Summary: "Give a percentage of a service's keys to the members of an app version.",
			Query:   []string{"version", "percent"},
			Serve:   a.setRollout,
		},
		{
			ID:      "clearRollout",
			Path:    "/v1/rollouts/{service}/clear",
			Methods: []string{http.MethodPost},
			Summary: "End a service's rollout.",
			Serve:   a.clearRollout,
		},
	}
}

func (a *api) listRollouts(w http.ResponseWriter, r *route.Request) error {
	mesh, err := a.awaitSnapshot(r)
	if err != nil {
		return err
	}
	return respond.JSON(w, mesh.Rollouts)
}

func (a *api) setRollout(w http.ResponseWriter, r *route.Request) error {
	version := r.Query.Get("version")
	percent, err := strconv.Atoi(r.Query.Get("percent"))
	if err != nil || version == "" {
		return problem.BadRequest("want an app version and a percentage, as in ?version=v2&percent=10")
	}
	_, err = callLocal(a, r, admin.SetRollout, &admin.Rollout{Service: r.PathValue("service"), Version: version, Percent: percent})
	return writeResult(w, nil, err)
}

func (a *api) clearRollout(w http.ResponseWriter, r *route.Request) error {
	_, err := callLocal(a, r, admin.SetRollout, &admin.Rollout{Service: r.PathValue("service")})
	return writeResult(w, nil, err)
}
