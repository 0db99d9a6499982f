package scenario

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/meshnode/meshnode/internal/base/yamltree"
	"github.com/meshnode/meshnode/sim/internal/options"
	"github.com/meshnode/meshnode/sim/simnet"
)

// ErrScenario is wrapped by all errors about an invalid scenario. The message names the setting
// and, if known, the line.
var ErrScenario = errors.New("bad scenario")

// Parse reads and validates a scenario in YAML. Unknown fields, wrong types and out-of-range values
// are errors that wrap ErrScenario.
func Parse(r io.Reader) (*Scenario, error) {
	root, err := readTree(r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrScenario, err)
	}
	return scenarioOf(root)
}

func scenarioOf(root *yaml.Node) (*Scenario, error) {
	s, err := decode[Scenario](root)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrScenario, err)
	}
	return s, s.Validate()
}

// Write writes the scenario as YAML that Parse can read.
func (s *Scenario) Write(w io.Writer) error {
	text, err := encode(s)
	if err != nil {
		return err
	}
	_, err = w.Write(text)
	return err
}

// maxRun is the largest Scenario.Duration.
const maxRun = 24 * time.Hour

func (s *Scenario) checkFields() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrScenario, fmt.Sprintf(format, args...))
	}
	switch w := &s.Workload; {
	case s.Name == "":
		return bad("it has no name")
	case s.Nodes < 1 || s.Nodes > 10_000:
		return bad("nodes: %d; want 1 to 10000", s.Nodes)
	case s.Duration <= 0 || s.Duration.D() > maxRun:
		return bad("duration: %v; want up to %v", s.Duration, maxRun)
	case w.Rate != 0 && !(w.Rate >= 0.001 && w.Rate <= 1e6):
		return bad("workload.rate: %v; want 0, or 0.001 to 1000000 a second", w.Rate)
	case w.Clients < 0 || w.Clients > 1000:
		return bad("workload.clients: %d; want 0 to 1000", w.Clients)
	case w.Writes < 0 || w.Writes > 1:
		return bad("workload.writes: %v; want 0 to 1", w.Writes)
	case w.Keys.Distribution != "" && w.Keys.Distribution != "uniform" && w.Keys.Distribution != "zipf":
		return bad("workload.keys.distribution: %q; want uniform or zipf", w.Keys.Distribution)
	case !(w.Keys.Skew >= 0):
		return bad("workload.keys.skew: %v; want more than 0", w.Keys.Skew)
	case w.Keys.Count < 0 || w.Keys.Count > 10_000_000:
		return bad("workload.keys.count: %d; want up to 10000000", w.Keys.Count)
	case w.Entities && len(s.Services) > 0:
		return bad("workload.entities: all nodes serve the entities; want no services")
	case w.Durable && (!w.Entities || s.Nodes < 3):
		return bad("workload.durable: want workload.entities, and at least 3 nodes")
	case w.Shop != 0 && !(w.Shop >= 1 && w.Shop <= 1000):
		return bad("workload.shop: %v; want 1 to 1000 requests a second", w.Shop)
	case w.Shop > 0 && (w.Entities || w.Clients < 1 || s.Nodes < 3):
		return bad("workload.shop: want at least 3 nodes, workload.clients, and no workload.entities")
	case !w.Mesh && (len(s.Options) > 0 || w.Load != 0 || w.Callers != 0):
		return bad("options, workload.load and workload.callers need workload.mesh")
	case w.Load != 0 && !(w.Load >= 0.01 && w.Load <= 0.7):
		return bad("workload.load: %v; want 0, or 0.01 to 0.7", w.Load)
	case w.Callers < 0 || w.Callers > 1000:
		return bad("workload.callers: %d; want 0 to 1000", w.Callers)
	case s.Join != "" && s.Join != JoinFirst && s.Join != JoinName:
		return bad("join: %q; want %s or %s, or nothing", s.Join, JoinFirst, JoinName)
	case s.Expect.Availability < 0 || s.Expect.Availability > 1:
		return bad("expect.availability: %v; want 0 to 1", s.Expect.Availability)
	}
	if _, err := options.Parse(s.Options); err != nil {
		return bad("options: %v", err)
	}
	if err := s.Link.check("link"); err != nil {
		return bad("%v", err)
	}
	for i := range s.Links {
		if err := s.Links[i].Link.check(fmt.Sprintf("links[%d]", i)); err != nil {
			return bad("%v", err)
		}
	}
	return nil
}

func (l *Link) check(where string) error {
	for _, p := range []struct {
		name  string
		value float64
	}{{"loss", l.Loss}, {"duplicate", l.Duplicate}, {"reorder", l.Reorder}} {
		if !(p.value >= 0 && p.value <= 1) {
			return fmt.Errorf("%s.%s: %v; want 0 to 1", where, p.name, p.value)
		}
	}
	if l.Bandwidth < 0 {
		return fmt.Errorf("%s.bandwidth: %d; want bytes a second", where, l.Bandwidth)
	}
	return nil
}

// Apply copies the nonzero settings of l to a simulated link.
func (l *Link) Apply(to *simnet.Link) {
	to.Latency = cmp.Or(l.Latency, to.Latency)
	to.Loss = cmp.Or(l.Loss, to.Loss)
	to.Duplicate = cmp.Or(l.Duplicate, to.Duplicate)
	to.Reorder = cmp.Or(l.Reorder, to.Reorder)
	to.Jitter = cmp.Or(l.Jitter.D(), to.Jitter)
	to.Bandwidth = cmp.Or(l.Bandwidth, to.Bandwidth)
	to.NoPackets = to.NoPackets || l.NoUDP
	to.NoStreams = to.NoStreams || l.NoTCP
	to.NoDials = to.NoDials || l.NoDial
	to.RefuseDials = to.RefuseDials || l.RefuseDial
	to.CloseDials = to.CloseDials || l.CloseDial
	to.ResetStreams = to.ResetStreams || l.ResetTCP
}

// ParseWith is Parse with overrides. Each entry of set is KEY=VALUE, where KEY is a path such as
// nodes, workload.rate or timeline.0.at, and VALUE is YAML. The file must be valid both with and
// without the overrides.
func ParseWith(text []byte, set []string) (*Scenario, error) {
	root, err := readTree(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrScenario, err)
	}
	s, err := scenarioOf(root)
	if err != nil || len(set) == 0 {
		return s, err
	}
	for _, one := range set {
		key, text, ok := strings.Cut(one, "=")
		if !ok || key == "" {
			return nil, fmt.Errorf("%w: %q; want KEY=VALUE, such as workload.rate=500", ErrScenario, one)
		}
		value, err := yamltree.Parse(text)
		if err != nil {
			return nil, fmt.Errorf("%w: the value of %s is not valid YAML: %q", ErrScenario, key, text)
		}
		if root, err = put(root, strings.Split(key, "."), cmp.Or(value, new(yaml.Node))); err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrScenario, key, err)
		}
	}
	if s, err = scenarioOf(root); err != nil {
		return nil, fmt.Errorf("with %s: %w", strings.Join(set, ", "), err)
	}
	return s, nil
}

// put returns a copy of n with the value at path replaced, because an alias may share n. It adds missing mappings.
func put(n *yaml.Node, path []string, value *yaml.Node) (_ *yaml.Node, err error) {
	if len(path) == 0 {
		return value, nil
	}
	n = resolveAlias(n)
	changed := &yaml.Node{Kind: yaml.MappingNode, Line: n.Line, Column: n.Column}
	var at int
	switch {
	case n.Kind == yaml.SequenceNode:
		if at, err = strconv.Atoi(path[0]); err != nil || at < 0 || at >= len(n.Content) {
			return nil, fmt.Errorf("%q is not an index in a list of %d", path[0], len(n.Content))
		}
		changed.Kind = yaml.SequenceNode
		changed.Content = slices.Clone(n.Content)
	case n.Kind == yaml.MappingNode || isAbsent(n):
		old := new(yaml.Node)
		for _, e := range entriesOf(n) {
			if e.key.Value == path[0] {
				old = e.value
			} else {
				changed.Content = append(changed.Content, e.key, e.value)
			}
		}
		changed.Content = append(changed.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: path[0]}, old)
		at = len(changed.Content) - 1
	default:
		return nil, fmt.Errorf("%q is not a part of %.64q", path[0], n.Value)
	}
	changed.Content[at], err = put(changed.Content[at], path[1:], value)
	return changed, err
}
