package pack

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unsafe"
)

// fewFields is the largest number of fields that is searched linearly instead of through a map.
const fewFields = 8

// field is an encoded field of a struct, or of a struct that is embedded in it.
type field struct {
	*node
	head     encodedName
	offset   uintptr // from the struct, or from where the last of hops points
	hops     []hop   // embedded pointers on the way to the field
	name     string
	omit     bool // omit the field when it is empty
	userCode bool // zero calls user code, which may panic
	zero     func(p unsafe.Pointer) bool
}

// hop is an embedded pointer to a struct.
type hop struct {
	offset     uintptr // as in field
	typ        reflect.Type
	unexported bool // the type's name is not exported
}

// candidate is a struct field that competes with others of the same encoded name.
type candidate struct {
	tag
	reflect.StructField
	index  []int
	offset uintptr
	hops   []hop
}

// level is a struct whose fields are being collected, and the path to it.
type level struct {
	typ    reflect.Type
	index  []int
	offset uintptr
	hops   []hop
}

// planStruct plans a struct. Its fields are those that encoding/json would use.
func (c *compiler) planStruct(t reflect.Type) (*node, error) {
	n := &node{op: opStruct, typ: t, plain: true, index: make(map[string]int)}
	found, err := c.dominant(t)
	if err != nil {
		return nil, err
	}
	structTag := c.structTag(t)
	n.asArray = structTag.asArray
	for i := range found {
		f, err := c.field(&found[i], structTag)
		if err != nil {
			return nil, atField(err, found[i].Name)
		}
		n.add(f)
		for _, name := range found[i].aliases {
			if _, taken := n.index[name]; !taken {
				n.index[name] = i
			}
			n.anyCase.add(name, i)
		}
	}
	n.count = len(n.fields)
	if err := c.addUnknownFields(n); err != nil {
		return nil, err
	}
	if len(n.fields) <= fewFields && len(n.index) == len(n.fields) {
		n.index = nil
	}
	if len(n.fields) > 0 { // an empty map does not count as a level
		n.height++
	}
	return n, nil
}

func (n *node) add(f field) {
	n.index[f.name] = len(n.fields)
	n.anyCase.add(f.name, len(n.fields))
	n.fields = append(n.fields, f)
	n.bytes = n.bytes || f.bytes
	n.maps = n.maps || f.maps
	n.plain = n.plain && f.plain && !f.userCode
	n.omits = n.omits || f.omit || f.zero != nil || f.hops != nil
	n.height = max(n.height, f.height)
}

func (c *compiler) field(from *candidate, structTag tag) (field, error) {
	n, err := c.compile(from.Type)
	if err != nil {
		return field{}, err
	}
	f := field{
		node: n, name: from.name, head: encodeName(from.name), offset: from.offset, hops: from.hops,
		omit: from.omitEmpty || structTag.omitEmpty,
	}
	if from.omitZero {
		f.zero, f.userCode = zeroOf(from.Type)
	}
	return f, nil
}

// dominant returns the fields of t in order. If several fields have the same name, the one nested
// least deeply in embedded structs wins, and among those the one whose tag sets the name. If two
// are still left, the result is an error. Two fields with the same name in one struct are an error
// too.
func (c *compiler) dominant(t reflect.Type) ([]candidate, error) {
	all, err := c.collect(t)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, func(a, b candidate) int {
		tagged := 0
		if a.tagged != b.tagged {
			tagged = 1
			if a.tagged {
				tagged = -1
			}
		}
		return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(len(a.index), len(b.index)), tagged)
	})
	var out []candidate
	for i := 0; i < len(all); {
		first, next := &all[i], i+1
		for next < len(all) && all[next].name == first.name {
			next++
		}
		for j := i + 1; j < next; j++ {
			if first.conflicts(&all[j]) {
				return nil, fmt.Errorf("the fields %s and %s have one name, %q", goPath(t, first.index), goPath(t, all[j].index), first.name)
			}
		}
		out = append(out, *first)
		i = next
	}
	slices.SortFunc(out, func(a, b candidate) int { return slices.Compare(a.index, b.index) })
	return out, nil
}

// conflicts reports whether two fields with the same name are ambiguous: neither hides the other. c
// must come before o in the order of dominant.
func (c *candidate) conflicts(o *candidate) bool {
	depth := len(c.index)
	return len(o.index) == depth && (c.tagged == o.tagged || slices.Equal(c.index[:depth-1], o.index[:depth-1]))
}

// goPath returns the name of a field of t, preceded by the names of the structs that embed it.
func goPath(t reflect.Type, index []int) string {
	names := make([]string, len(index))
	for i := range index {
		names[i] = t.FieldByIndex(index[:i+1]).Name
	}
	return strings.Join(names, ".")
}

// collect returns all fields of t and of the structs embedded in it, level by level. If a struct is
// embedded on several levels, the first level counts. If it is embedded twice on the same level,
// its fields are returned twice, and dominant rejects them unless a shallower field hides them.
func (c *compiler) collect(t reflect.Type) ([]candidate, error) {
	var out []candidate
	visited := map[reflect.Type]bool{}
	for next := []level{{typ: t}}; len(next) > 0; {
		current := next
		next = nil
		count := map[reflect.Type]int{}
		for _, l := range current {
			count[l.typ]++
		}
		for _, l := range current {
			if visited[l.typ] && count[l.typ] == 1 {
				continue
			}
			visited[l.typ] = true
			for i := range l.typ.NumField() {
				f, inner, err := c.visit(&l, i)
				if err != nil {
					return nil, err
				}
				if f != nil {
					out = append(out, *f)
				}
				if inner != nil && !visited[inner.typ] {
					next = append(next, *inner)
				}
			}
		}
	}
	return out, nil
}

// visit examines one field of a level. It returns a candidate if the field is encoded under its own
// name, a level if the field's own fields are encoded instead, and neither if the field is skipped.
func (c *compiler) visit(l *level, i int) (*candidate, *level, error) {
	f := l.typ.Field(i)
	to := f.Type
	if to.Name() == "" && to.Kind() == reflect.Pointer {
		to = to.Elem()
	}
	if !f.IsExported() && !(f.Anonymous && to.Kind() == reflect.Struct) {
		return nil, nil, nil
	}
	tag, skip, err := c.tag(f)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", f.Name, err)
	}
	if skip {
		return nil, nil, nil
	}
	index := append(slices.Clone(l.index), i)
	// An embedded struct that encodes itself is a value, named after its type, if that name is
	// exported.
	flatten := f.Anonymous && !tag.tagged && !tag.noInline && to.Kind() == reflect.Struct
	if !flatten || f.IsExported() && c.encodesItself(to) {
		return &candidate{tag: tag, StructField: f, index: index, offset: l.offset + f.Offset, hops: l.hops}, nil, nil
	}
	inner := &level{typ: to, index: index, offset: l.offset + f.Offset, hops: l.hops}
	if f.Type.Kind() == reflect.Pointer {
		inner.hops = append(slices.Clone(l.hops), hop{offset: inner.offset, typ: to, unexported: !f.IsExported()})
		inner.offset = 0
	}
	return nil, inner, nil
}

// at returns a pointer to the field in the struct that p points to. It returns nil if an embedded
// pointer on the way is nil.
func (f *field) at(p unsafe.Pointer) unsafe.Pointer {
	for i := range f.hops {
		if p = *(*unsafe.Pointer)(unsafe.Add(p, f.hops[i].offset)); p == nil {
			return nil
		}
	}
	return unsafe.Add(p, f.offset)
}

// allocField is field.at for decoding: it allocates the nil embedded structs on the way.
func (r *reader) allocField(f *field, p unsafe.Pointer) (unsafe.Pointer, error) {
	for i := range f.hops {
		h := &f.hops[i]
		to := (*unsafe.Pointer)(unsafe.Add(p, h.offset))
		if *to == nil {
			if h.unexported {
				return nil, fmt.Errorf("it is in an embedded pointer to %v, whose name is not exported", h.typ)
			}
			if err := r.reserve(1, h.typ.Size()); err != nil {
				return nil, err
			}
			*to = reflect.New(h.typ).UnsafePointer()
		}
		p = *to
	}
	return unsafe.Add(p, f.offset), nil
}

// find returns the index of the field with that name, or -1.
func (n *node) find(name []byte) int {
	if n.index != nil {
		if i, ok := n.index[string(name)]; ok {
			return i
		}
		return -1
	}
	for i := range n.fields {
		if n.fields[i].name == string(name) {
			return i
		}
	}
	return -1
}

// ErrUnknownField is wrapped by the errors of the rule Strict.
var ErrUnknownField = errors.New("unknown field, which may need a newer release")

// skipField skips the value of an unknown field.
func (r *reader) skipField(name []byte) error {
	const zeros = "\x00\x80\x90\xa0\xc0\xc2" // 0, {}, [], "", nil and false
	if r.rules&Strict == 0 || r.pos == len(r.buf) || strings.IndexByte(zeros, r.buf[r.pos]) >= 0 {
		return r.skip()
	}
	return fmt.Errorf("%.64q: %w", name, ErrUnknownField)
}
