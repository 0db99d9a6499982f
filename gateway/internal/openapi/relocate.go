package openapi

import (
	"bytes"
	"encoding/json"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const (
	maxSchemaDepth = 64 // levels of JSON
	maxRefChain    = 8  // references that point directly at another; more are taken for a cycle
)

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
	r.valid = r.valid && depth <= maxSchemaDepth
	if !r.valid {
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
		return r.copyObject(v, depth)
	}
	return v
}

func (r *relocation) copyObject(v object, depth int) object {
	out := object{}
	_, isDiscriminator := v["propertyName"].(string)
	for name, member := range v {
		_, isText := member.(string)
		switch {
		case isText && slices.Contains([]string{"$id", "$schema", "$anchor", "$dynamicAnchor"}, name):
			// They are left out, because they affect other schemas.
		case isText && (name == "$ref" || name == "$dynamicRef"):
			out[name] = r.reference(member)
		case isDiscriminator && name == "mapping":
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

func (r *relocation) reference(v any) string {
	ref, _ := v.(string)
	r.valid = r.valid && r.resolves(ref, maxRefChain)
	return r.base + strings.TrimPrefix(ref, "#")
}

// resolves reports whether ref is a JSON Pointer to a schema within the root.
func (r *relocation) resolves(ref string, hops int) bool {
	const maxRef = 1 << 10 // bytes; bounds the work for chains that many references share
	pointer, err := url.PathUnescape(ref)
	isPointer := err == nil && (ref == "#" || strings.HasPrefix(ref, "#/"))
	if !isPointer || hops == 0 || len(ref) > maxRef {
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
