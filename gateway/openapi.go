package gateway

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// object is a JSON object of the description.
type object = map[string]any

// openapi describes the gateway in the form of OpenAPI 3.1. It is made from what the gateway
// serves, so that the two cannot differ.
func (g *Gateway) openapi(w http.ResponseWriter, _ *http.Request, _ url.Values) error {
	paths := object{}
	for _, to := range g.routes() {
		item := object{}
		for _, method := range to.methods {
			item[strings.ToLower(method)] = operation(&to, method)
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
			"schemas":         object{"Problem": problemSchema()},
			"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}},
		},
		"security": []object{{}, {"token": []string{}}},
	})
}

// names finds the parameters in the path of a route.
var names = regexp.MustCompile(`\{(\w+)\}`)

func operation(to *route, method string) object {
	params := []object{}
	for _, name := range names.FindAllStringSubmatch(to.path, -1) {
		params = append(params, object{
			"name": name[1], "in": "path", "required": true, "schema": object{"type": "string"},
			"description": "The name of the method, such as cart.Add.",
		})
	}
	for _, name := range to.query {
		params = append(params, queryParameter(to, name))
	}
	op := object{
		"summary": to.what, "parameters": params,
		"responses": object{
			"200":     object{"description": "It is as you asked."},
			"default": object{"description": "It is not, and the body says why.", "content": content("application/problem+json", object{"$ref": "#/components/schemas/Problem"})},
		},
	}
	responses := op["responses"].(object)
	if method == http.MethodPost && !strings.Contains(to.path, "{method}") {
		responses["204"] = responses["200"]
		delete(responses, "200")
	} else if method == http.MethodPost {
		op["requestBody"] = object{"description": "The request of the method. JSON is converted to msgpack.", "content": content("application/json", object{})}
	}
	return op
}

func content(media string, schema object) object { return object{media: object{"schema": schema}} }

// queryParameter describes a parameter. Those of calls can also be sent as headers.
func queryParameter(to *route, name string) object {
	p := object{"name": name, "in": "query", "schema": object{"type": "string"}}
	for _, known := range parameters() {
		if known.name != name || !strings.Contains(to.path, "{method}") {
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

func problemSchema() object {
	text, number := object{"type": "string"}, object{"type": "integer"}
	return object{
		"type":     "object",
		"required": []string{"title", "status", "detail"},
		"properties": object{
			"title": text, "status": number, "detail": text, "code": text, "data": object{},
			"outcome": object{"type": "string", "enum": []string{outcomeNot, outcomeAnswered, outcomeUnknown}},
		},
	}
}
