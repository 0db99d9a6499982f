package gateway

import (
	_ "embed"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// schemas holds the JSON Schemas of the response types, by name. TestSchemas derives the file from
// the Go types, so that the gateway links neither a schema library nor package outbox.
//
//go:embed schemas.json
var schemas string

// object is a JSON object of the description.
type object = map[string]any

func schemaRef(name string) object { return object{"$ref": "#/components/schemas/" + name} }

func arrayOf(name string) object { return object{"type": "array", "items": schemaRef(name)} }

func stringSchema() object { return object{"type": "string"} }

func content(media string, schema object) object { return object{media: object{"schema": schema}} }

// openapi describes the gateway in the form of OpenAPI 3.1. It is made from what the gateway
// serves, so that the two cannot differ.
func (g *Gateway) openapi(w http.ResponseWriter, _ *http.Request, _ url.Values) error {
	paths := object{}
	for _, to := range g.routes() {
		item := object{}
		for _, method := range to.methods {
			item[strings.ToLower(method)] = to.operation(method)
		}
		paths[to.path] = item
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

// callsMethod reports whether the route's path names a method of the mesh.
func (to *route) callsMethod() bool { return strings.HasSuffix(to.path, "{method}") }

func (to *route) operation(method string) object {
	params := []object{}
	if to.callsMethod() {
		params = append(params, object{
			"name": "method", "in": "path", "required": true, "schema": stringSchema(),
			"description": "The name of the method, such as cart.Add.",
		})
	}
	for _, name := range to.query {
		params = append(params, to.queryParameter(name))
	}
	responses := to.responses(method)
	responses["default"] = object{"description": "An error.", "content": content("application/problem+json", schemaRef("Problem"))}
	op := object{"operationId": to.id, "summary": to.what, "parameters": params, "responses": responses}
	if method == http.MethodPost && to.callsMethod() {
		op["requestBody"] = object{"description": "The request of the method. JSON is converted to msgpack.", "content": methodBody()}
	}
	if method != to.methods[0] {
		op["operationId"] = to.id + "WithBody"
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

// responses returns the route's responses by status, without the problems.
func (to *route) responses(method string) object {
	ok := func(body object) object { return object{"200": object{"description": "Success.", "content": body}} }
	switch {
	case to.reply != nil:
		return ok(content("application/json", to.reply))
	case to.events:
		all := ok(content("text/event-stream", stringSchema()))
		if to.callsMethod() && method == http.MethodGet {
			all["101"] = object{"description": "The stream continues as a WebSocket."}
		}
		return all
	case to.callsMethod():
		all := ok(methodBody())
		all["202"] = object{"description": "The durable call is stored and still pending.", "content": content("application/json", schemaRef("Accepted"))}
		return all
	case method == http.MethodPost:
		return object{"204": object{"description": "Success."}}
	}
	text := content("text/plain", stringSchema())
	all := ok(text)
	switch to.path {
	case "/":
		text["text/html"] = text["text/plain"]
	case "/metrics":
		text["application/openmetrics-text"] = text["text/plain"]
	case "/readyz":
		all["503"] = object{"description": "The node is not ready; the body gives the reason.", "content": text}
	}
	return all
}

// queryParameter describes a parameter. Those of calls can also be sent as headers.
func (to *route) queryParameter(name string) object {
	p := object{"name": name, "in": "query", "schema": stringSchema()}
	switch {
	case name == "n" || name == "limit":
		p["schema"] = object{"type": "integer", "minimum": 1}
	case name == "key" && to.path == "/v1/owner":
		p["schema"] = object{"type": "array", "items": stringSchema()}
	}
	if !to.callsMethod() {
		p["required"] = slices.Contains([]string{"key", "url"}, name) || name == "id" && to.methods[0] == http.MethodPost
		return p
	}
	for _, known := range parameters() {
		if known.name != name {
			continue
		}
		p["description"] = known.what + " Also as the header " + known.header() + "."
		if known.choices != nil {
			p["schema"] = object{"type": "string", "enum": known.choices}
			p["allowEmptyValue"] = true
		}
	}
	return p
}
