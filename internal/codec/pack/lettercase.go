package pack

import (
	"fmt"
	"slices"
	"unicode"
	"unicode/utf8"
	"unsafe"
)

// This file has the rule AnyCase. A name that matches one field but for its letter case sets that field, unless the map
// also has the field's exact name. The decoder comes here only after a name has had no exact match.

// caseIndex finds the fields of a struct by their names and aliases, in any letter case.
type caseIndex struct {
	fields  map[string][]int // by folded name
	longest int              // the most runes in a name
}

func (x *caseIndex) add(name string, field int) {
	if x.fields == nil {
		x.fields = map[string][]int{}
	}
	folded := string(appendFolded(nil, []byte(name)))
	if !slices.Contains(x.fields[folded], field) {
		x.fields[folded] = append(x.fields[folded], field)
	}
	x.longest = max(x.longest, utf8.RuneCountInString(name))
}

func (x *caseIndex) find(name []byte) []int {
	if len(name) > utf8.UTFMax*x.longest {
		return nil
	}
	var buf [64]byte
	return x.fields[string(appendFolded(buf[:0], name))]
}

// appendFolded appends a form of name that is equal for two names if strings.EqualFold holds for them.
func appendFolded(dst, name []byte) []byte {
	for len(name) > 0 {
		r, size := utf8.DecodeRune(name)
		name = name[size:]
		if r < utf8.RuneSelf {
			dst = append(dst, byte(unicode.ToUpper(r)))
			continue
		}
		smallest := r
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			smallest = min(smallest, other)
		}
		dst = utf8.AppendRune(dst, smallest)
	}
	return dst
}

// spelling says by which kind of name a map sets a field.
type spelling uint8

const (
	unset spelling = iota
	exactName
	otherCase
)

// fieldsInAnyCase decodes the rest of a struct's map, from the name at r.pos. The map has count pairs, the first of which is at
// the position first.
func (r *reader) fieldsInAnyCase(n *node, p unsafe.Pointer, first, count int) error {
	var buf [64]spelling
	spellings := append(buf[:0], make([]spelling, len(n.fields))...)
	resume := r.pos
	r.pos = first
	for range count {
		i, _, err := r.name(n)
		if err != nil {
			return err
		}
		if i >= 0 {
			spellings[i] = exactName
		}
		if err := r.skip(); err != nil {
			return err
		}
	}
	end := r.pos
	for r.pos = resume; r.pos < end; {
		i, name, err := r.name(n)
		if err == nil && i < 0 {
			i, err = n.claimInOtherCase(name, spellings)
		}
		switch {
		case err != nil:
		case i < 0:
			err = r.skipField(name)
		default:
			err = r.field(&n.fields[i], p)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// claimInOtherCase returns the field that a name without an exact match sets, or -1 if the name is ignored.
func (n *node) claimInOtherCase(name []byte, spellings []spelling) (int, error) {
	matches := n.anyCase.find(name)
	if len(matches) == 0 || slices.ContainsFunc(matches, func(i int) bool { return spellings[i] == exactName }) {
		return -1, nil
	}
	i := matches[0]
	switch {
	case len(matches) > 1:
		return 0, fmt.Errorf("%q could be the field %s or %s; use the exact name", name, n.fields[i].name, n.fields[matches[1]].name)
	case spellings[i] == otherCase:
		return 0, atField(fmt.Errorf("it comes twice in other letter cases, such as %q; send it once", name), n.fields[i].name)
	}
	spellings[i] = otherCase
	return i, nil
}
