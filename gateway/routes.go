package gateway

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/queue"
)

const metricsPath = "/metrics"

// routes returns all endpoints in documentation order.
func (g *Gateway) routes() []route {
	get, post, both := []string{http.MethodGet}, []string{http.MethodPost}, []string{http.MethodGet, http.MethodPost}
	idOrFilter := []string{"id", "state", "service", "key", "method"}
	return []route{
		{id: "call", path: "/v1/call/{method}", methods: post, query: callParameters(), serve: g.call, summary: "Call a method of the mesh."},
		{id: "connect", path: connectPath, methods: get, public: true, upgrades: true, serve: g.connect, summary: "Open a WebSocket for calls and subscriptions. Its first line has the token."},
		{id: "stream", path: "/v1/stream/{method}", methods: both, events: true, upgrades: true, query: append(callParameters(), "message"), serve: g.stream, summary: "Open a stream: a WebSocket, or server-sent events."},

		{id: "listKinds", path: "/v1/entities", methods: get, reply: arrayOf("Kind"), serve: g.listKinds, summary: "The kinds of entities, with their methods and indexes."},
		{id: "listEntities", path: "/v1/entities/{kind}", methods: get, reply: object{"anyOf": []object{schemaRef("EntityPage"), schemaRef("Matches")}}, query: append(findParameters(), "prefix", "from", "limit"), serve: g.listEntities, summary: "A page of a kind's entities, sorted by key, or of those that match in an index."},
		{id: "getEntity", path: "/v1/entities/{kind}/{key}", methods: []string{http.MethodGet, http.MethodDelete}, reply: schemaRef("Entity"), serve: g.entity, summary: "Get or delete an entity's state, collections and timers."},
		{id: "listRows", path: "/v1/entities/{kind}/{key}/rows", methods: get, reply: schemaRef("RowPage"), query: []string{"collection", "after", "limit"}, serve: g.listRows, summary: "A page of the rows of an entity's map or list."},
		{id: "deleteTimer", path: "/v1/entities/{kind}/{key}/timers/{name}", methods: []string{http.MethodDelete}, serve: g.deleteTimer, summary: "Delete a timer of an entity."},
		{id: "subscribe", path: "/v1/entities/{kind}/{key}/events", methods: get, events: true, query: []string{"after", "presence"}, serve: g.subscribe, summary: "Subscribe to an entity's events, as server-sent events."},

		{id: "listMembers", path: "/v1/members", methods: get, reply: arrayOf("MemberInfo"), serve: g.members, summary: "The members known to this node, including those that recently failed or left."},
		{id: "drainMember", path: "/v1/members/{member}/drain", methods: post, serve: g.drainMember, summary: "Take a member's keys away, and wait for the handoff. It keeps running."},
		{id: "uncordonMember", path: "/v1/members/{member}/uncordon", methods: post, serve: g.uncordonMember, summary: "Let a drained member own keys again."},
		{id: "setMemberWeight", path: "/v1/members/{member}/weight", methods: post, query: []string{"to"}, serve: g.setWeight, summary: "Set a member's relative share of the keys, from 0.1 to 100."},
		{id: "evictMember", path: "/v1/members/{member}/evict", methods: post, serve: g.evictMember, summary: "Make all members forget a dead one."},
		{id: "listRollouts", path: "/v1/rollouts", methods: get, reply: arrayOf("Rollout"), serve: g.rollouts, summary: "The rollouts, with the keys, errors and latency of each app version."},
		{id: "setRollout", path: "/v1/rollouts/{service}/set", methods: post, query: []string{"version", "percent"}, serve: g.setRollout, summary: "Give a percentage of a service's keys to the members of an app version."},
		{id: "clearRollout", path: "/v1/rollouts/{service}/clear", methods: post, serve: g.clearRollout, summary: "End a service's rollout."},
		{id: "listHotKeys", path: "/v1/hotkeys", methods: get, reply: schemaRef("HotKeys"), query: []string{"service"}, serve: g.hotKeys, summary: "The busiest keys of each service, by calls and by handler time."},
		{id: "listOwners", path: "/v1/owner", methods: get, reply: arrayOf("KeyOwner"), query: []string{"key", "n", "service"}, serve: g.owners, summary: "The owners of one or more keys."},
		{id: "getRing", path: "/v1/ring", methods: get, reply: schemaRef("Ring"), query: []string{"service"}, serve: g.ring, summary: "Each member's share of the partitions, and recent changes."},
		{id: "explainKey", path: "/v1/explain", methods: get, reply: schemaRef("Explanation"), query: []string{"key", "service"}, serve: g.explain, summary: "How each member routes one key."},
		{id: "getStats", path: "/v1/stats", methods: get, reply: schemaRef("Counters"), serve: g.counters, summary: "The counters of this node."},
		{id: "getQueue", path: "/v1/queue", methods: get, reply: schemaRef("QueueStatus"), serve: g.queueStatus, summary: "The backlog of messages and the number of dead letters."},
		{id: "listQueuedCalls", path: "/v1/queue/calls", methods: get, reply: schemaRef("QueuePage"), query: []string{"state", "service", "key", "method", "after", "limit"}, serve: g.listQueue, summary: "A page of messages and timers, oldest first."},
		{id: "getQueuedCall", path: "/v1/queue/call", methods: get, reply: schemaRef("ShownCall"), query: []string{"id", "wait"}, serve: g.showCall, summary: "One message with its request and reply; wait awaits its completion."},
		{id: "cancelQueuedCall", path: "/v1/queue/cancel", methods: post, reply: schemaRef("QueuedCall"), query: []string{"id"}, serve: g.cancelCall, summary: "Make a pending message a dead letter."},
		{id: "retryQueuedCall", path: "/v1/queue/retry", methods: post, query: idOrFilter, serve: g.updateCall((*queue.Queue).Retry, false), summary: "Send a dead letter again, or all that match a filter."},
		{id: "dropQueuedCall", path: "/v1/queue/drop", methods: post, query: slices.Concat(idOrFilter, []string{"force"}), serve: g.updateCall((*queue.Queue).Drop, true), summary: "Delete a dead letter or a pending message, or all that match a filter."},
		{id: "getStore", path: "/v1/store", methods: get, reply: schemaRef("StoreStatus"), serve: g.storeStatus, summary: "The health of the store, and the replicas of the built-in one."},
		{id: "getMesh", path: "/v1/mesh", methods: get, reply: schemaRef("Mesh"), serve: g.mesh, summary: "A snapshot of the cluster: members, traffic and recent events."},
		{id: "watchMesh", path: "/v1/mesh/events", methods: get, events: true, serve: g.meshEvents, summary: "Periodic cluster snapshots, as server-sent events."},
		{id: "watchEvents", path: "/v1/events", methods: get, events: true, serve: g.events, summary: "Membership, ownership and readiness changes, as server-sent events."},

		{id: "getLiveness", path: "/livez", methods: get, public: true, serve: g.live, summary: "Whether the process runs."},
		{id: "getReadiness", path: "/readyz", methods: get, public: true, serve: g.ready, summary: "Whether the node routes and serves calls, and if not, why."},
		{id: "getMetrics", path: metricsPath, methods: get, serve: g.metrics, summary: "All metrics, for Prometheus."},
		{id: "getOpenAPI", path: "/v1/openapi.json", methods: get, reply: object{"type": "object", "additionalProperties": true}, serve: g.openapi, summary: "This description, as OpenAPI 3.1."},
		{id: "getIndex", path: "/", methods: get, serve: g.index, summary: "The console, for browsers; otherwise this list."},
	}
}

// matchSlashSegment returns the route of a path with a segment "%2F", such as that of the key "/",
// and sets its path values. http.ServeMux mistakes that segment for a trailing slash, which no
// wildcard matches. The result is nil for any other path.
func (g *Gateway) matchSlashSegment(r *http.Request) *route {
	segments := strings.SplitN(r.URL.EscapedPath(), "/", 10) // more than any route has
	for i := range segments {
		segments[i], _ = url.PathUnescape(segments[i]) // EscapedPath is valid
	}
	if !slices.Contains(segments, "/") {
		return nil
	}
	matches := func(part, segment string) bool { return part == segment || isWildcard(part) && segment != "" }
	for _, rt := range g.routes() {
		if parts := strings.Split(rt.path, "/"); slices.EqualFunc(parts, segments, matches) {
			for i, part := range parts {
				if isWildcard(part) {
					r.SetPathValue(strings.Trim(part, "{}"), segments[i])
				}
			}
			return &rt
		}
	}
	return nil
}

func isWildcard(segment string) bool { return strings.HasPrefix(segment, "{") }

// index lists the routes as text for /, and responds with 404 for any other unmatched path.
func (g *Gateway) index(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	if r.URL.Path != "/" {
		return &httpError{status: http.StatusNotFound, text: "there is nothing at this path; / lists what there is"}
	}
	text := "This is a node of a mesh, " + g.node.Name() + ". It offers:\n\n"
	for _, rt := range g.routes() {
		text += fmt.Sprintf("%-46s %s\n", strings.Join(rt.methods, ", ")+" "+rt.path, rt.summary)
	}
	return writeText(w, http.StatusOK, text)
}
