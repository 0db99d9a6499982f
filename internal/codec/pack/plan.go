package pack

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"reflect"
	"time"

	"github.com/meshnode/meshnode/internal/codec/protobridge"
)

// op is the operation that encodes or decodes a value.
type op uint8

const (
	opIncomplete op = iota // for a type whose plan is not complete
	opBool
	opInt8
	opInt16
	opInt32
	opInt64
	opUint8
	opUint16
	opUint32
	opUint64
	opFloat32
	opFloat64
	opString
	opBytes     // []byte
	opByteArray // [n]byte: a bin
	opStrings   // []string
	opSlice
	opArray
	opPointer
	opStruct
	opStringMap // map[string]string
	opMap
	opTime      // time.Time
	opAny       // any
	opInterface // an interface with methods
	opError     // error
	opCustom    // custom marshalling
)

// node is the plan of one type: how to encode and decode its values. Equal types share one node,
// and the nodes of a recursive type form a cycle.
//
// Invariants: op accesses only the memory of one value of typ. A plain node references only plain
// nodes.
type node struct {
	op      op
	plain   bool // its values nest at most height levels and run no user code
	bytes   bool // it contains strings or byte slices
	maps    bool // it contains maps
	omits   bool // some of the fields can be omitted
	asArray bool // a struct that is sent as an array
	typ     reflect.Type
	elem    *node   // of slices, arrays, pointers and maps
	key     *node   // of maps
	size    uintptr // of elem's type
	count   int     // elements of an array, or the fields that a struct has in the form of an array
	height  int     // for a plain node: how many levels of arrays and maps a value has, itself included
	fields  []field // of structs, in order
	index   map[string]int
	anyCase caseIndex
	custom  *customCodec
}

// compiler makes the plan of one type.
//
// Invariant: nodes in known that are still being compiled are not plain and have the op
// opIncomplete or opCustom. Their other fields are not valid yet. Other nodes may point to them but
// must not copy them.
type compiler struct {
	types     *Types
	known     map[reflect.Type]*node
	done      []reflect.Type // the types in known whose nodes are complete, in order of completion
	checkOnly bool           // the plans are discarded, so their types can still be registered
	asStruct  reflect.Type   // the message that needsProtobuf tries; otherwise nil
}

// maxPointerChain limits consecutive pointer types, to detect a type that points to itself.
const maxPointerChain = 64

func (c *compiler) compile(t reflect.Type) (*node, error) {
	if n, ok := c.known[t]; ok {
		return n, nil
	}
	if !c.checkOnly {
		if n, ok := c.types.nodes.Load(t); ok {
			return n.(*node), nil
		}
	}
	n := &node{typ: t}
	c.known[t] = n
	planned, err := c.choose(t, n)
	if err != nil {
		delete(c.known, t)
		return nil, err
	}
	*n = *planned
	if n.height > c.types.cfg.MaxDepth {
		n.plain = false
	}
	c.done = append(c.done, t)
	return n, nil
}

// rollback drops the plans completed since len(c.done) was from. They may reference a plan that
// failed.
func (c *compiler) rollback(from int) {
	for _, t := range c.done[from:] {
		delete(c.known, t)
	}
	c.done = c.done[:from]
}

// choose plans t by its custom marshalling if it has any, and otherwise by its kind. n is the
// placeholder node of t.
func (c *compiler) choose(t reflect.Type, n *node) (*node, error) {
	if c.asStruct != nil && t != c.asStruct && protobridge.IsLegacyMessage(t) { // It gets a trial of its own.
		return &node{op: opCustom, typ: t}, nil
	}
	custom := c.customCodecOf(t)
	if err := c.checkLoss(t, custom); errors.Is(err, errUnproven) && !c.checkOnly {
		// Stored values of such a type must still decode, such as the results in a workflow's journal.
		custom = cmp.Or(custom, new(customCodec))
		custom.refusal = err
	} else if err != nil {
		return nil, err
	}
	from := len(c.done)
	if custom == nil {
		return c.plan(t)
	}
	n.op = opCustom
	planned := &node{op: opCustom, typ: t, custom: custom, bytes: true, maps: true}
	if custom.encode != byKind && custom.decode != byKind && !(custom.decode == byProtobuf && protobridge.IsLegacyMessage(t)) {
		return planned, nil
	}
	// The type has custom code for one direction only. The other direction uses its kind, if that
	// can be encoded. A legacy protobuf message is also accepted in that form, from callers that have only JSON.
	if kind, err := c.plan(t); err == nil {
		custom.under = kind
	} else {
		c.rollback(from)
	}
	return planned, nil
}

var errUnsupported = errors.New("cannot travel")

func (c *compiler) plan(t reflect.Type) (*node, error) {
	if t == reflect.TypeFor[time.Time]() {
		return &node{op: opTime, typ: t, plain: true}, nil
	}
	if o, ok := scalar(t); ok {
		return &node{op: o, typ: t, bytes: o == opString, plain: true}, nil
	}
	switch t.Kind() {
	case reflect.Slice:
		return c.planSlice(t)
	case reflect.Array:
		return c.planArray(t)
	case reflect.Pointer:
		return c.planPointer(t)
	case reflect.Struct:
		return c.planStruct(t)
	case reflect.Map:
		return c.planMap(t)
	case reflect.Interface:
		switch {
		case t == reflect.TypeFor[error]():
			return &node{op: opError, typ: t, bytes: true}, nil
		case t.NumMethod() == 0:
			return &node{op: opAny, typ: t, bytes: true, maps: true}, nil
		}
		return &node{op: opInterface, typ: t, bytes: true, maps: true}, nil
	}
	return nil, fmt.Errorf("%v %w", t.Kind(), errUnsupported)
}

// scalar returns the op of a bool, integer, float or string type, and false for any other type.
func scalar(t reflect.Type) (op, bool) {
	switch k := t.Kind(); k {
	case reflect.Bool:
		return opBool, true
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64, reflect.Int:
		return sized(opInt8, t.Size()), true
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64, reflect.Uint, reflect.Uintptr:
		return sized(opUint8, t.Size()), true
	case reflect.Float32:
		return opFloat32, true
	case reflect.Float64:
		return opFloat64, true
	case reflect.String:
		return opString, true
	}
	return 0, false
}

// sized returns the op for an integer of size bytes. first is the op for one byte, and those for 2,
// 4 and 8 bytes follow it.
func sized(first op, size uintptr) op {
	return first + op(bits.TrailingZeros(uint(size)))
}

func (c *compiler) planSlice(t reflect.Type) (*node, error) {
	if t.Elem() == reflect.TypeFor[string]() {
		return &node{op: opStrings, typ: t, bytes: true, plain: true, height: 1}, nil
	}
	n, err := c.planElem(opSlice, t, 1)
	if err == nil && n.elem.op == opUint8 {
		return &node{op: opBytes, typ: t, bytes: true, plain: true}, nil
	}
	return n, err
}

func (c *compiler) planArray(t reflect.Type) (*node, error) {
	n, err := c.planElem(opArray, t, 1)
	if err != nil {
		return nil, err
	}
	n.count = t.Len()
	if n.elem.op == opUint8 {
		return &node{op: opByteArray, typ: t, count: n.count, plain: true}, nil
	}
	return n, nil
}

func (c *compiler) planPointer(t reflect.Type) (*node, error) {
	to := t.Elem()
	for range maxPointerChain {
		if to.Kind() != reflect.Pointer {
			return c.planElem(opPointer, t, 0)
		}
		to = to.Elem()
	}
	return nil, fmt.Errorf("a pointer to itself %w", errUnsupported)
}

func (c *compiler) planElem(o op, t reflect.Type, levels int) (*node, error) {
	elem, err := c.compile(t.Elem())
	if err != nil {
		if o != opPointer {
			err = at(err, "[]")
		}
		return nil, err
	}
	return &node{
		op: o, typ: t, elem: elem, size: t.Elem().Size(), bytes: elem.bytes, plain: elem.plain, maps: elem.maps,
		height: elem.height + levels,
	}, nil
}

func (c *compiler) planMap(t reflect.Type) (*node, error) {
	if t.Key() == reflect.TypeFor[string]() && t.Elem() == reflect.TypeFor[string]() {
		return &node{op: opStringMap, typ: t, bytes: true, plain: true, maps: true, height: 1}, nil
	}
	key, err := c.compile(t.Key())
	if err != nil {
		return nil, at(err, "[key]")
	}
	if !key.validKey() {
		return nil, fmt.Errorf("a map with keys of type %v %w", t.Key(), errUnsupported)
	}
	n, err := c.planElem(opMap, t, 1)
	if err != nil {
		return nil, err
	}
	n.key = key
	n.maps = true
	n.bytes = n.bytes || key.bytes
	n.plain = n.plain && key.plain
	n.height = max(n.height, key.height+1)
	return n, nil
}

// validKey reports whether the type may be a map key. It rejects types that contain pointers or
// interfaces with methods, whose values would differ after a round trip.
func (n *node) validKey() bool {
	switch n.op {
	case opIncomplete, opPointer, opError, opInterface:
		return false
	case opArray:
		return n.elem.validKey()
	case opStruct:
		for i := range n.fields {
			if f := &n.fields[i]; f.hops != nil || !f.validKey() {
				return false
			}
		}
	}
	return true
}
