package pack

import (
	"reflect"
	"strconv"
)

type schema = map[string]any

// Schema returns the JSON Schema of t's encoding, once that is converted to JSON. No field is required,
// because a missing one stays zero.
func (ts *Types) Schema(t reflect.Type) (map[string]any, error) {
	n, err := ts.node(t)
	if err != nil {
		return nil, err
	}
	d := describer{names: map[*node]string{}, defs: schema{}}
	root := d.inline(n)
	if len(d.defs) > 0 {
		root["$defs"] = d.defs
	}
	return root, nil
}

// describer converts plans to schemas.
//
// Invariant: each named composite type is defined once, so recursive types terminate.
type describer struct {
	names map[*node]string // keys of defs
	defs  schema
}

func (d *describer) refer(n *node) schema {
	if n.typ.Name() == "" || n.elem == nil && n.op != opStruct {
		return d.inline(n)
	}
	if d.names[n] == "" {
		name := "T" + strconv.Itoa(len(d.names)+1) // Go's names are not unique across packages
		d.names[n] = name
		d.defs[name] = d.inline(n)
	}
	return schema{"$ref": "#/$defs/" + d.names[n]}
}

func (d *describer) inline(n *node) schema {
	orNull := func(name string) []string { return []string{name, "null"} }
	switch n.op {
	case opBool:
		return schema{"type": "boolean"}
	case opInt8, opInt16, opInt32, opInt64:
		return schema{"type": "integer"}
	case opUint8, opUint16, opUint32, opUint64:
		return schema{"type": "integer", "minimum": 0}
	case opFloat32, opFloat64:
		return schema{"type": "number"}
	case opString:
		return schema{"type": "string"}
	case opByteArray:
		return schema{"type": "string", "contentEncoding": "base64"}
	case opBytes:
		return schema{"type": orNull("string"), "contentEncoding": "base64"}
	case opError:
		return schema{"type": orNull("string")}
	case opTime:
		return schema{"type": "string", "format": "date-time"}
	case opStrings:
		return schema{"type": orNull("array"), "items": schema{"type": "string"}}
	case opSlice, opArray:
		return schema{"type": orNull("array"), "items": d.refer(n.elem)}
	case opStringMap:
		return schema{"type": orNull("object"), "additionalProperties": schema{"type": "string"}}
	case opMap:
		return schema{"type": orNull("object"), "additionalProperties": d.refer(n.elem)}
	case opPointer:
		return schema{"anyOf": []schema{d.refer(n.elem), {"type": "null"}}}
	case opStruct:
		if n.asArray {
			return schema{"type": "array"}
		}
		properties := schema{}
		for _, f := range n.fields[:n.count] {
			properties[f.name] = d.refer(f.node)
		}
		return schema{"type": "object", "properties": properties}
	}
	return schema{} // interfaces and custom marshallers can yield anything
}
