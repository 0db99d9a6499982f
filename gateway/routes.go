package gateway

import (
	"net/http"
	"net/url"
	"strings"
)

// routes returns everything that the gateway offers, in the order of the documentation.
func (g *Gateway) routes() []route {
	get, post, both := []string{http.MethodGet}, []string{http.MethodPost}, []string{http.MethodGet, http.MethodPost}
	return []route{
		{id: "call", path: "/v1/call/{method}", methods: post, query: callParameters(), serve: g.call, what: "Call a method of the mesh."},
		{id: "stream", path: "/v1/stream/{method}", methods: both, events: true, query: append(callParameters(), "message", ticketParameter), serve: g.stream, what: "Open a stream: a WebSocket, or server-sent events."},
		{id: "createTicket", path: "/v1/tickets", methods: post, reply: schemaRef("Ticket"), query: []string{"url", "ttl"}, serve: g.issueTicket, what: "Get a short-lived URL with which a browser opens one stream."},

		{id: "listMembers", path: "/v1/members", methods: get, reply: arrayOf("MemberInfo"), serve: g.members, what: "The members that this node knows, those that died or left lately too."},
		{id: "listOwners", path: "/v1/owner", methods: get, reply: arrayOf("KeyOwner"), query: []string{"key", "n", "service"}, serve: g.owners, what: "The owners of one or more keys."},
		{id: "getRing", path: "/v1/ring", methods: get, reply: schemaRef("Ring"), query: []string{"service"}, serve: g.ring, what: "How the keys are divided, and the latest changes."},
		{id: "explainKey", path: "/v1/explain", methods: get, reply: schemaRef("Explanation"), query: []string{"key", "service"}, serve: g.explain, what: "How each member sees one key."},
		{id: "getStats", path: "/v1/stats", methods: get, reply: schemaRef("Counters"), serve: g.counters, what: "What this node has counted."},
		{id: "getOutbox", path: "/v1/outbox", methods: get, reply: object{"oneOf": []object{schemaRef("OutboxStatus"), schemaRef("DurableCall")}}, query: []string{"id"}, serve: g.outbox, what: "The state of the durable calls that this node keeps, or one of them."},
		{id: "listDurableCalls", path: "/v1/outbox/calls", methods: get, reply: schemaRef("DurableCalls"), query: []string{"state", "limit"}, serve: g.durable, what: "The durable calls that all members keep: pending, done or dead."},
		{id: "retryDeadLetter", path: "/v1/outbox/retry", methods: post, query: []string{"id", "node"}, serve: g.retryCall, what: "Make a dead letter pending again."},
		{id: "dropDeadLetter", path: "/v1/outbox/drop", methods: post, query: []string{"id", "node"}, serve: g.dropCall, what: "Forget a dead letter."},
		{id: "getMesh", path: "/v1/mesh", methods: get, reply: schemaRef("Mesh"), serve: g.mesh, what: "The whole mesh: all members, with their traffic and what they have noticed."},
		{id: "watchMesh", path: "/v1/mesh/events", methods: get, events: true, query: []string{ticketParameter}, serve: g.meshEvents, what: "The same again and again, as server-sent events."},
		{id: "watchEvents", path: "/v1/events", methods: get, events: true, query: []string{ticketParameter}, serve: g.events, what: "What changes in the mesh, as server-sent events."},

		{id: "getLiveness", path: "/livez", methods: get, open: true, serve: g.live, what: "Whether the process runs."},
		{id: "getReadiness", path: "/readyz", methods: get, open: true, serve: g.ready, what: "Whether the node routes and serves calls, and if not, why."},
		{id: "getMetrics", path: "/metrics", methods: get, serve: g.metrics, what: "All metrics, for Prometheus."},
		{id: "getOpenAPI", path: "/v1/openapi.json", methods: get, reply: object{"type": "object", "additionalProperties": true}, serve: g.openapi, what: "This description, as OpenAPI 3.1."},
		{id: "getIndex", path: "/", methods: get, serve: g.index, what: "The console, for browsers; for others this list."},
	}
}

// index lists the routes as text.
func (g *Gateway) index(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	if r.URL.Path != "/" {
		return &refusal{status: http.StatusNotFound, text: "there is nothing at this path; / lists what there is"}
	}
	text := "This is a node of a mesh, " + g.node.Name() + ". It offers:\n\n"
	for _, to := range g.routes() {
		text += padded(strings.Join(to.methods, ", ")+" "+to.path, 32) + to.what + "\n"
	}
	return writeText(w, http.StatusOK, text)
}
