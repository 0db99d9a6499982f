package gateway

import (
	_ "embed"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/rpcspec"
)

// schemas holds the JSON Schemas of the response types, by name. TestSchemas derives the file from
// the Go types, so that the gateway links neither a schema library nor package outbox.
//
//go:embed schemas.json
var schemas string

type object = map[string]any

func schemaRef(name string) object { return object{"$ref": "#/components/schemas/" + name} }

func arrayOf(name string) object { return object{"type": "array", "items": schemaRef(name)} }

func stringSchema() object { return object{"type": "string"} }

func content(media string, schema object) object { return object{media: object{"schema": schema}} }

// openapi serves the OpenAPI 3.1 document. It is generated from the route table, so it cannot drift
// from the implementation.
func (g *Gateway) openapi(w http.ResponseWriter, _ *http.Request, _ url.Values) error {
	paths := object{}
	for _, rt := range g.routes() {
		item := object{}
		for _, method := range rt.methods {
			item[strings.ToLower(method)] = rt.operation(method)
		}
		paths[rt.path] = item
	}
	return writeJSON(w, object{
		"openapi": "3.1.0",
		"info": object{
			"title": "meshnode", "version": "1",
			"description": "A mesh in which each key is owned by one node. Calls reach the owner of their key from any node.",
		},
		"paths": paths,
		"components": object{
			"schemas":         json.RawMessage(schemas),
			"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}},
		},
		"security": []object{{}, {"token": []string{}}},
	})
}

// callsMethod reports whether the route's path ends in the name of an RPC method.
func (rt *route) callsMethod() bool { return strings.HasSuffix(rt.path, "{method}") }

func (rt *route) operation(method string) object {
	params := []object{}
	if rt.callsMethod() {
		params = append(params, object{
			"name": "method", "in": "path", "required": true, "schema": stringSchema(),
			"description": "The name of the method, such as cart.Add.",
		})
	}
	if rt.id == "call" {
		params = append(params, object{
			"name": idempotencyHeader, "in": "header", "schema": object{"type": "string", "minLength": 1, "maxLength": rpcspec.MaxID},
			"description": "A durable entity applies only the first call with this key, and repeats its result. Other methods reject the call.",
		})
	}
	for _, name := range rt.query {
		params = append(params, rt.queryParameter(name))
	}
	responses := rt.responses(method)
	responses["default"] = object{"description": "An error.", "content": content("application/problem+json", schemaRef("Problem"))}
	op := object{"operationId": rt.id, "summary": rt.summary, "parameters": params, "responses": responses}
	if method == http.MethodPost && rt.callsMethod() {
		op["requestBody"] = object{"description": "The request of the method. JSON is converted to msgpack.", "content": methodBody()}
	}
	if method != rt.methods[0] {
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
	case rt.reply != nil:
		return ok(content("application/json", rt.reply))
	case rt.events:
		all := ok(content("text/event-stream", stringSchema()))
		if rt.callsMethod() && method == http.MethodGet {
			all["101"] = object{"description": "The stream continues as a WebSocket."}
		}
		return all
	case rt.callsMethod():
		all := ok(methodBody())
		all["202"] = object{"description": "The durable call is stored and still pending.", "content": content("application/json", schemaRef("Accepted"))}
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
	case name == "n" || name == "limit" || name == "after":
		p["schema"] = object{"type": "integer", "minimum": 1}
	case name == "key" && rt.path == "/v1/owner":
		p["schema"] = object{"type": "array", "items": stringSchema()}
	}
	if !rt.callsMethod() {
		p["required"] = slices.Contains([]string{"key", "url", "id"}, name) && rt.path != "/v1/queue/calls" && rt.path != "/v1/outbox"
		return p
	}
	for _, param := range parameters() {
		if param.name != name {
			continue
		}
		p["description"] = param.summary + " Also as the header " + param.header() + "."
		if param.choices != nil {
			p["schema"] = object{"type": "string", "enum": param.choices}
			p["allowEmptyValue"] = true
		}
	}
	return p
}
