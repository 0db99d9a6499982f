package gateway

import (
	_ "embed"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
)

// schemas holds the JSON Schemas of the response types, by name. TestSchemas derives the file from
// the Go types, so that the gateway links no schema library.
//
//go:embed schemas.json
var schemas string

type object = map[string]any

func schemaRef(name string) object { return object{"$ref": "#/components/schemas/" + name} }

func arrayOf(name string) object { return object{"type": "array", "items": schemaRef(name)} }

func stringSchema() object { return object{"type": "string"} }

func content(media string, schema object) object { return object{media: object{"schema": schema}} }

// openapi serves the OpenAPI 3.1 document. It is generated from the route table and the kinds that
// the caller may list, so it cannot drift from the implementation.
func (g *Gateway) openapi(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	paths, components := object{}, object{}
	if err := json.Unmarshal([]byte(schemas), &components); err != nil {
		return err
	}
	description := "A mesh in which each key is owned by one node. Calls reach the owner of their key from any node."
	kinds, err := entityrpc.ListKinds(r.Context(), g.callerFor(r))
	if err != nil {
		description += " The methods of entities are missing: " + err.Error()
	}
	for _, rt := range g.routes() {
		item := object{}
		for _, method := range rt.methods {
			item[strings.ToLower(method)] = rt.operation(method)
		}
		paths[rt.path] = item
		if rt.id == "call" {
			rt.addMethods(kinds, paths, components)
		}
	}
	return writeJSON(w, object{
		"openapi": "3.1.0",
		"info":    object{"title": "meshnode", "version": "1", "description": description},
		"paths":   paths,
		"components": object{
			"schemas":         components,
			"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}},
		},
		"security": []object{{}, {"token": []string{}}},
	})
}

func (rt *route) callsMethod() bool { return strings.HasSuffix(rt.path, "{method}") }

// pathAndHeaderParameters returns the route's parameters that are not in the query.
func (rt *route) pathAndHeaderParameters() []object {
	descriptions := map[string]string{
		"{method}":  "The name of the method, such as cart.Add.",
		"{kind}":    "The kind of the entity, such as cart.",
		"{key}":     "The key of the entity.",
		"{member}":  "The name of the member.",
		"{name}":    "The name of the timer.",
		"{service}": "The name of the service or the kind, such as cart.",
	}
	params := []object{}
	for part := range strings.SplitSeq(rt.path, "/") {
		if isWildcard(part) {
			params = append(params, object{"name": strings.Trim(part, "{}"), "in": "path", "required": true, "schema": stringSchema(), "description": descriptions[part]})
		}
	}
	switch rt.id {
	case "call":
		params = append(params, object{
			"name": idempotencyHeader, "in": "header", "schema": object{"type": "string", "minLength": 1, "maxLength": callid.MaxLength},
			"description": "A durable entity applies only the first call with this key, and repeats its result. Other methods reject the call.",
		})
		for _, p := range parameters() {
			if p.name == "call-id" || p.name == "retry" { // clients set them with Idempotency-Key, outside the URL
				params = append(params, object{"name": p.header(), "in": "header", "schema": p.schema(), "description": p.summary})
			}
		}
	case "subscribe":
		params = append(params, object{"name": lastEventID, "in": "header", "schema": stringSchema(), "description": "Resume after the event with this id. It overrides the parameter after."})
	}
	return params
}

func (rt *route) operation(method string) object {
	params := rt.pathAndHeaderParameters()
	for _, name := range rt.query {
		params = append(params, rt.queryParameter(name))
	}
	responses := rt.responses(method)
	responses["default"] = object{"description": "An error.", "content": content("application/problem+json", schemaRef("Problem"))}
	op := object{"operationId": rt.id, "summary": rt.summary, "parameters": params, "responses": responses}
	if method == http.MethodPost && rt.callsMethod() {
		op["requestBody"] = object{"description": "The request of the method, which is absent if the body is empty. JSON is converted to msgpack.", "content": methodBody()}
	}
	switch {
	case method == rt.methods[0]:
	case method == http.MethodDelete:
		op["operationId"] = "delete" + strings.TrimPrefix(rt.id, "get")
	default:
		op["operationId"] = rt.id + "WithBody"
	}
	return op
}

// methodBody describes the request or the reply of a method, whose types the gateway does not know.
func methodBody() object {
	binary := object{"schema": object{"type": "string", "format": "binary"}}
	return object{
		formatJSON.mediaType():    object{"schema": object{"description": "Any JSON value; the method defines it."}},
		formatMsgpack.mediaType(): binary, formatRaw.mediaType(): binary,
	}
}

// responses returns the route's responses by status code, except for the default error response.
func (rt *route) responses(method string) object {
	ok := func(body object) object { return object{"200": object{"description": "Success.", "content": body}} }
	switch {
	case method == http.MethodDelete:
		return object{"204": object{"description": "Success, also if there was nothing to delete."}}
	case rt.reply != nil:
		return ok(content("application/json", rt.reply))
	case rt.id == "connect":
		return object{"101": object{"description": "The connection continues as a WebSocket, with lines of JSON; see docs/reference/connect.md."}}
	case rt.id == "subscribe":
		events := "The event open, then one unnamed event for each published one, and gap if some are missing. The event error has a Problem, and is the last."
		return object{"200": object{"description": events, "content": content(mediaEvents, stringSchema())}}
	case rt.events:
		all := ok(content(mediaEvents, stringSchema()))
		if rt.callsMethod() && method == http.MethodGet {
			all["101"] = object{"description": "The stream continues as a WebSocket."}
		}
		return all
	case rt.callsMethod():
		body := methodBody()
		body[mediaNDJSON] = object{"schema": object{"type": "string", "description": `A streamed reply: any number of lines {"chunk": …}, and then {"reply": …} or {"error": Problem}.`}}
		body[mediaEvents] = object{"schema": object{"type": "string", "description": "A streamed reply: any number of events chunk, and then reply or error."}}
		all := ok(body)
		all["200"].(object)["headers"] = object{"Mesh-Reply": object{"description": `"absent" if the method returned no value. The body is then null.`, "schema": stringSchema()}}
		all["202"] = object{"description": "The message is stored and still pending.", "content": content("application/json", schemaRef("Accepted"))}
		return all
	case method == http.MethodPost:
		return object{"204": object{"description": "Success."}}
	}
	text := content("text/plain", stringSchema())
	all := ok(text)
	switch rt.path {
	case "/":
		text["text/html"] = text["text/plain"]
	case "/metrics":
		text["application/openmetrics-text"] = text["text/plain"]
	case "/readyz":
		all["503"] = object{"description": "The node is not ready; the body gives the reason.", "content": text}
	}
	return all
}

func (rt *route) queryParameter(name string) object {
	p := object{"name": name, "in": "query", "schema": stringSchema()}
	switch {
	case name == "after" && rt.id == "subscribe":
		p["description"] = "Resume after the event with this id."
	case name == "cursor" || name == "after" && rt.id == "listRows":
		p["description"] = "The member next of the previous page."
	case rt.id == "listEntities" && name != "limit":
		return describeFilter(p, name)
	case name == "n" || name == "limit" || name == "after":
		p["schema"] = object{"type": "integer", "minimum": 1}
	case name == "percent":
		p["schema"] = object{"type": "integer", "minimum": 0, "maximum": 100}
	case name == "key" && rt.path == "/v1/owner":
		p["schema"] = object{"type": "array", "items": stringSchema()}
	}
	if !rt.callsMethod() {
		p["required"] = slices.Contains([]string{"key", "url", "id", "to", "collection", "version", "percent"}, name) && rt.path != "/v1/queue/calls"
		return p
	}
	for _, param := range parameters() {
		if param.name != name {
			continue
		}
		p["description"] = param.summary + " Also as the header " + param.header() + "."
		if param.choices != nil {
			p["schema"], p["allowEmptyValue"] = param.schema(), true
		}
	}
	return p
}

// describeFilter completes p, a parameter that selects entities.
func describeFilter(p object, name string) object {
	p["description"] = map[string]string{
		"index":      "The index to search. The response is then Matches. Without it, only prefix, from and limit are allowed.",
		"equals":     "The value to find. It excludes prefix, from and to.",
		"prefix":     "The start of the keys, or with index, of the values.",
		"from":       "The member next of the previous page, or with index, the lowest value.",
		"to":         "The value before which the range ends.",
		"type":       "The type of equals, from and to. By default they are numbers if they look like numbers and the index has any.",
		"key_prefix": "The start of the keys. The access policy checks it as the key.",
		"reverse":    "Start at the highest value.",
	}[name]
	switch name {
	case "type":
		p["schema"] = object{"type": "string", "enum": []string{"string", "number"}}
	case "reverse":
		p["schema"] = object{"type": "boolean"}
	}
	return p
}

func (p *parameter) schema() object {
	if p.choices == nil {
		return stringSchema()
	}
	return object{"type": "string", "enum": p.choices}
}
