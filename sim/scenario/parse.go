package scenario

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/token"

	"github.com/meshnode/meshnode/sim/internal/options"
	"github.com/meshnode/meshnode/sim/simnet"
)

// ErrScenario is wrapped by all errors about an invalid scenario. The message names the setting
// and, if known, the line.
var ErrScenario = errors.New("bad scenario")

// maxFile is the largest size of a scenario file, in bytes.
const maxFile = 1 << 20

// Parse reads and validates a scenario in YAML. Unknown fields, wrong types and out-of-range values
// are errors that wrap ErrScenario.
func Parse(r io.Reader) (*Scenario, error) {
	s, err := read[Scenario](r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrScenario, err)
	}
	return s, s.Validate()
}

// read decodes a file with one YAML document. Its error names the line.
func read[T any](r io.Reader) (*T, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxFile+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxFile {
		return nil, fmt.Errorf("more than %d bytes", maxFile)
	}
	if isTooDeep(text) {
		return nil, errors.New("it is nested too deeply")
	}
	value := new(T)
	if err := decode(text, value); err != nil {
		return nil, withPosition(err, text, func(changed []byte) error { return decode(changed, new(T)) })
	}
	return value, nil
}

// isTooDeep protects the parser, whose memory grows with the square of the depth.
func isTooDeep(text []byte) bool {
	const (
		maxFlowDepth = 32
		maxColumn    = 200 // of an entry of a block
	)
	depth := 0
	for _, t := range lexer.Tokenize(string(text)) {
		switch t.Type {
		case token.SequenceStartType, token.MappingStartType:
			depth++
		case token.SequenceEndType, token.MappingEndType:
			depth = max(depth-1, 0)
		}
		if depth > maxFlowDepth || depth == 0 && t.Indicator == token.BlockStructureIndicator && t.Position.Column > maxColumn {
			return true
		}
	}
	return false
}

func decode(text []byte, into any) error {
	dec := yaml.NewDecoder(bytes.NewReader(text), yaml.Strict(), yaml.DisallowUnknownField())
	if err := dec.Decode(into); errors.Is(err, io.EOF) {
		return errors.New("it is empty")
	} else if err != nil {
		return errors.New(yaml.FormatError(err, false, false))
	}
	if err := dec.Decode(new(any)); !errors.Is(err, io.EOF) {
		return errors.New("more than one document")
	}
	return nil
}

// withPosition adds the line to an error of decode.
//
// The error of an unmarshaler has no position, but quotes the bad value. The same text may be valid elsewhere, as 5 is for
// nodes but not for a duration. So each occurrence is marked in turn, until the error quotes the mark.
func withPosition(err error, file []byte, decode func([]byte) error) error {
	var line, column int
	if n, _ := fmt.Sscanf(err.Error(), "[%d:%d]", &line, &column); n == 2 {
		_, what, _ := strings.Cut(err.Error(), "] ")
		return fmt.Errorf("line %d, column %d: %s", line, column, what)
	}
	parts := strings.SplitN(err.Error(), `"`, 3)
	if len(parts) < 3 || parts[1] == "" {
		return err
	}
	const mark = "x"
	value := parts[1]
	marked := parts[0] + `"` + value + mark + `"` + parts[2]
	for end, tries := 0, maxFile/len(file); tries > 0; tries-- {
		next := bytes.Index(file[end:], []byte(value))
		if next < 0 {
			break
		}
		end += next + len(value)
		if again := decode(slices.Concat(file[:end], []byte(mark), file[end:])); again != nil && again.Error() == marked {
			return fmt.Errorf("line %d: %w", 1+bytes.Count(file[:end], []byte("\n")), err)
		}
	}
	return err
}

// Write writes the scenario as YAML that Parse can read.
func (s *Scenario) Write(w io.Writer) error {
	text, err := yaml.MarshalWithOptions(s, yaml.Indent(2), yaml.IndentSequence(true), yaml.UseLiteralStyleIfMultiline(true))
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
	s, err := Parse(bytes.NewReader(text))
	if err != nil || len(set) == 0 {
		return s, err
	}
	var doc any
	if err := yaml.UnmarshalWithOptions(text, &doc, yaml.UseOrderedMap()); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrScenario, err)
	}
	for _, one := range set {
		key, value, ok := strings.Cut(one, "=")
		if !ok || key == "" {
			return nil, fmt.Errorf("%w: %q; want KEY=VALUE, such as workload.rate=500", ErrScenario, one)
		}
		var v any
		if err := yaml.UnmarshalWithOptions([]byte(value), &v, yaml.UseOrderedMap()); err != nil {
			return nil, fmt.Errorf("%w: the value of %s is not valid YAML: %q", ErrScenario, key, value)
		}
		if doc, err = put(doc, strings.Split(key, "."), v); err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrScenario, key, err)
		}
	}
	changed, err := yaml.Marshal(doc)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrScenario, err)
	}
	s, err = Parse(bytes.NewReader(changed))
	if err != nil {
		return nil, fmt.Errorf("with %s: %w", strings.Join(set, ", "), err)
	}
	return s, nil
}

// put returns doc with the value at path replaced. It adds missing mappings.
func put(doc any, path []string, value any) (any, error) {
	if len(path) == 0 {
		return value, nil
	}
	if doc == nil {
		doc = yaml.MapSlice{}
	}
	switch d := doc.(type) {
	case yaml.MapSlice:
		for i := range d {
			if fmt.Sprint(d[i].Key) == path[0] {
				inner, err := put(d[i].Value, path[1:], value)
				d[i].Value = inner
				return d, err
			}
		}
		inner, err := put(nil, path[1:], value)
		return append(d, yaml.MapItem{Key: path[0], Value: inner}), err
	case []any:
		var i int
		if _, err := fmt.Sscanf(path[0], "%d", &i); err != nil || i < 0 || i >= len(d) {
			return nil, fmt.Errorf("%q is not an index in a list of %d", path[0], len(d))
		}
		inner, err := put(d[i], path[1:], value)
		d[i] = inner
		return d, err
	}
	return nil, fmt.Errorf("%q is not a part of %v", path[0], doc)
}
