package gateway

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
)

const (
	maxSchemaDepth = 64 // levels of JSON
	maxRefChain    = 8  // references that point directly at another; more are taken for a cycle
)

// addMethods adds a path for each method of kinds, as a special case of the route of calls.
func (rt *route) addMethods(kinds []entityrpc.Kind, paths, components object) {
	for _, k := range kinds {
		for _, m := range k.Methods {
			name := k.Name + "." + m.Name
			id, op := componentName(name), rt.operation(http.MethodPost)
			op["operationId"], op["tags"], op["summary"] = id, []string{k.Name}, "Call the method "+name+"."
			if m.Query {
				op["summary"], op["x-mesh-query"] = "Call the query "+name+", which changes nothing.", true
			}
			if len(m.Participants) > 0 {
				op["summary"], op["x-mesh-participants"] = fmt.Sprintf("%s Its participants are %s.", op["summary"], m.ParticipantsText()), m.Participants
			}
			op["parameters"] = keyedParameters(op["parameters"].([]object), m.Query)
			describe := func(body any, component string, text json.RawMessage) {
				if schema := relocateSchema(text, component); schema != nil {
					components[component] = schema
					body.(object)["content"].(object)[formatJSON.mediaType()] = object{"schema": schemaRef(component)}
				}
			}
			describe(op["requestBody"], id+".request", m.RequestSchema)
			describe(op["responses"].(object)["200"], id+".reply", m.ReplySchema)
			paths["/v1/call/"+url.PathEscape(name)] = object{"post": op}
		}
	}
}

// keyedParameters returns those parameters of a call that apply to an entity's method or query.
func keyedParameters(all []object, query bool) []object {
	return slices.DeleteFunc(all, func(p object) bool {
		switch p["name"] {
		case "key":
			p["required"] = true
		case "method", "peer", "any":
			return true
		case idempotencyHeader, "durable", "delay":
			return query
		}
		return false
	})
}

// componentName escapes a name for OpenAPI. Different names stay different.
func componentName(name string) string {
	var b []byte
	for _, c := range []byte(name) {
		if c == '.' || c == '_' || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' {
			b = append(b, c)
		} else {
			b = fmt.Appendf(b, "-%02x", c)
		}
	}
	return string(b)
}

// relocateSchema returns a JSON Schema whose references resolve once it is the named component. The result
// is nil unless text is a self-contained object: the document's readers would fetch any URL or file
// that it refers to, and one dangling reference would break the document for all kinds.
func relocateSchema(text json.RawMessage, component string) any {
	r := relocation{base: "#/components/schemas/" + component, valid: true}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&r.root) != nil || r.root == nil {
		return nil
	}
	if moved := r.copy(r.root, 0); r.valid {
		return moved
	}
	return nil
}

// relocation copies a schema. Invariant: root is not modified, so references are checked as written.
type relocation struct {
	root  object
	base  string
	valid bool
}

// copy also visits examples and unknown keywords, because many tools follow references there. A property
// named like a keyword is left alone, since its value is never a string.
func (r *relocation) copy(v any, depth int) any {
	if r.valid = r.valid && depth <= maxSchemaDepth; !r.valid {
		return nil
	}
	switch v := v.(type) {
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = r.copy(v[i], depth+1)
		}
		return out
	case object:
		out := object{}
		_, discriminator := v["propertyName"].(string)
		for name, member := range v {
			switch _, isText := member.(string); {
			case isText && slices.Contains([]string{"$id", "$schema", "$anchor", "$dynamicAnchor"}, name): // they affect other schemas
			case isText && (name == "$ref" || name == "$dynamicRef"):
				out[name] = r.reference(member)
			case discriminator && name == "mapping":
				refs, _ := member.(object)
				mapping := object{}
				for tag, ref := range refs {
					mapping[tag] = r.reference(ref)
				}
				out[name] = mapping
			default:
				out[name] = r.copy(member, depth+1)
			}
		}
		return out
	}
	return v
}

func (r *relocation) reference(v any) string {
	ref, _ := v.(string)
	r.valid = r.valid && r.resolves(ref, maxRefChain)
	return r.base + strings.TrimPrefix(ref, "#")
}

// resolves reports whether ref is a JSON Pointer to a schema within the root.
func (r *relocation) resolves(ref string, hops int) bool {
	const maxRef = 1 << 10 // bytes; bounds the work for chains that many references share
	pointer, err := url.PathUnescape(ref)
	if err != nil || hops == 0 || len(ref) > maxRef || ref != "#" && !strings.HasPrefix(ref, "#/") {
		return false
	}
	var at any = r.root
	for _, step := range strings.Split(pointer, "/")[1:] {
		members, _ := at.(object)
		items, _ := at.([]any)
		at = members[strings.ReplaceAll(strings.ReplaceAll(step, "~1", "/"), "~0", "~")]
		if i, err := strconv.Atoi(step); err == nil && i >= 0 && i < len(items) {
			at = items[i]
		}
	}
	target, isObject := at.(object)
	if next, ok := target["$ref"].(string); ok {
		return r.resolves(next, hops-1)
	}
	_, isBool := at.(bool)
	return isObject || isBool
}
