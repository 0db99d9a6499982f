package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Nodes selects nodes: numbers, names and ranges ("3", "n003", "0-4"), "first", "last", parts of all ("1/3", the
// last third), "zone:a", "random:2" (drawn from the seed), "all", or a list of these. A scenario
// that uses parts works with any number of nodes.
type Nodes []string

// NodeName returns the name of the node with an index.
func NodeName(index int) string { return fmt.Sprintf("n%03d", index) }

// IsNodeName reports whether NodeName can return name.
func IsNodeName(name string) bool {
	index, err := strconv.Atoi(strings.TrimPrefix(name, "n"))
	return err == nil && NodeName(index) == name
}

func NodeNames(indices []int) (names []string) {
	for _, i := range indices {
		names = append(names, NodeName(i))
	}
	return names
}

// MarshalYAML writes a scalar for a single word, and a list otherwise.
func (n Nodes) MarshalYAML() (any, error) {
	list := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	for _, word := range n {
		scalar := &yaml.Node{Kind: yaml.ScalarNode, Value: word}
		if strings.ContainsAny(word, ":/") {
			scalar.Style = yaml.DoubleQuotedStyle
		}
		list.Content = append(list.Content, scalar)
	}
	if len(n) == 1 {
		return list.Content[0], nil
	}
	return list, nil
}

// resolve returns the indices that n selects among count nodes, in ascending order. A number or a name may also
// select a client or an added node, below existing.
func (n Nodes) resolve(count, existing int, zoneOf func(int) string, rnd *rand.Rand) ([]int, error) {
	var all []int
	for _, word := range n {
		some, err := pick(word, count, existing, zoneOf, rnd)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// pick returns the indices that one selector matches. If zoneOf or rnd is nil, zone: or random:
// selectors respectively are only checked and match nothing.
func pick(word string, count, existing int, zoneOf func(int) string, rnd *rand.Rand) ([]int, error) {
	kind, arg, _ := strings.Cut(word, ":")
	switch {
	case word == "all":
		return span(0, count), nil
	case word == "first":
		return span(0, 1), nil
	case word == "last":
		return span(count-1, count), nil
	case kind == "zone" && arg != "":
		var in []int
		for i := range count {
			if zoneOf != nil && zoneOf(i) == arg {
				in = append(in, i)
			}
		}
		if zoneOf != nil && len(in) == 0 {
			return nil, fmt.Errorf("no node is in zone %q", arg)
		}
		return in, nil
	case kind == "random":
		k, err := strconv.Atoi(arg)
		if err != nil || k < 1 || k > count {
			return nil, fmt.Errorf("%q: want random:K with K of 1 to %d", word, count)
		}
		if rnd == nil {
			return nil, nil
		}
		return rnd.Perm(count)[:k], nil
	}
	if part, of, ok := strings.Cut(word, "/"); ok {
		a, err1 := strconv.Atoi(part)
		b, err2 := strconv.Atoi(of)
		if err1 != nil || err2 != nil || a < 1 || b < a {
			return nil, fmt.Errorf("%q: want a part such as 1/3", word)
		}
		return span(count-max(1, count*a/b), count), nil
	}
	return pickRange(word, existing)
}

func pickRange(word string, count int) ([]int, error) {
	from, to, ok := strings.Cut(word, "-")
	if !ok {
		to = from
	}
	a, err1 := strconv.Atoi(strings.TrimPrefix(from, "n"))
	b, err2 := strconv.Atoi(strings.TrimPrefix(to, "n"))
	if err1 != nil || err2 != nil || a < 0 || b < a {
		return nil, fmt.Errorf(`%q names no nodes; want numbers, names (n003), ranges (0-4), first, last, a part (1/3), zone:NAME, random:K or all`, word)
	}
	if b >= count {
		return nil, fmt.Errorf("%q: there are %d nodes, 0 to %d", word, count, count-1)
	}
	return span(a, b+1), nil
}

func span(from, to int) []int {
	all := make([]int, 0, max(to-from, 0))
	for i := max(from, 0); i < to; i++ {
		all = append(all, i)
	}
	return all
}
