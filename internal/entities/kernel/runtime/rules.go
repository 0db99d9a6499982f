package runtime

import (
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// reviewPolicy warns about the names in the access policy that allow nothing, once each. They are not errors, because a
// policy may be deployed before the code.
func (h *Host) reviewPolicy(warned map[string]string) {
	if ready, _ := h.node.Ready(); !ready {
		return
	}
	log := h.node.Logger()
	for i, rule := range h.env.Policy.Rules() {
		namesApps := slices.ContainsFunc(rule.Callers, func(name string) bool { return strings.HasPrefix(name, dispatch.AppPrefix) })
		for _, method := range rule.Methods {
			if problem := h.problemOf(method, namesApps); problem != "" && warned[method] != problem {
				warned[method] = problem
				log.Warn().Int("rule", i+1).Str("method", method).Str("problem", problem).Msg("the access policy names a method that its callers cannot call")
			}
		}
	}
}

// problemOf says why a rule cannot allow a method, or returns "".
func (h *Host) problemOf(method string, namesApps bool) string {
	service := wire.ServiceOf(method)
	if strings.HasSuffix(service, "*") || strings.HasPrefix(method, "mesh.") {
		return ""
	}
	k := h.kindOf(service)
	if k == nil {
		if h.node.TableOf(service).Len() == 0 {
			return "no member serves " + service
		}
		return ""
	}

	kind := k.Describe()
	declared, found := kind.Find(method)
	name := strings.TrimPrefix(method, service+".")
	switch {
	case found && !namesApps && (declared.Internal || entityrpc.IsHook(name)):
		return "it is internal"
	case found, len(kind.Methods) == 0, entityrpc.Reserved(name), strings.HasSuffix(name, "*"):
		return ""
	}
	var names []string
	for _, m := range kind.Methods {
		names = append(names, m.Name)
	}
	return "the kind has only " + strings.Join(names, ", ")
}

// reviewInterval also gives an app the time to declare all its kinds.
const reviewInterval = 2 * time.Second

func (h *Host) keepReviewingPolicy() {
	for warned := map[string]string{}; pause.For(h.env.Lifetime, reviewInterval); {
		h.reviewPolicy(warned)
	}
}
