package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/base/textfile"
	"github.com/meshnode/meshnode/sim/scenario"
)

// ErrNotResult means that the input of Load is not the JSON of a run. Load wraps it with the
// reason.
var ErrNotResult = errors.New("not the result of a simulation")

// maxJSON is the largest input of Load, in bytes. 100,000 samples take 10 MB.
const maxJSON = 64 << 20

// Load reads a result in the format of `meshnode sim -o json`. It ignores unknown fields, which a
// newer release may have added. If the input is not a consistent result, the error wraps
// [ErrNotResult]. Read errors are returned unchanged.
func Load(from io.Reader) (*scenario.Result, error) {
	text, err := textfile.ReadAll(from, maxJSON)
	switch {
	case errors.Is(err, textfile.ErrTooLong):
		return nil, fmt.Errorf("%w: more than %d MiB", ErrNotResult, maxJSON>>20)
	case errors.Is(err, textfile.ErrEncoding):
		return nil, fmt.Errorf("%w: %w", ErrNotResult, err)
	case err != nil:
		return nil, err
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		return nil, fmt.Errorf("%w: %s", ErrNotResult, describeJSONError(text, err))
	}
	for _, name := range []string{"scenario", "seed", "nodes", "virtual_s", "broken", "summary"} {
		if _, ok := fields[name]; !ok {
			return nil, fmt.Errorf("%w: it has no %q", ErrNotResult, name)
		}
	}
	r := new(scenario.Result)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("%w: %s", ErrNotResult, describeJSONError(text, err))
	}
	if err := check(r); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotResult, err)
	}
	return r, nil
}

// describeJSONError formats a decoding error with its line number.
func describeJSONError(text []byte, err error) string {
	var syntax *json.SyntaxError
	var mismatch *json.UnmarshalTypeError
	switch {
	case len(bytes.TrimSpace(text)) == 0:
		return "it is empty"
	case errors.As(err, &syntax):
		return fmt.Sprintf("line %d: %v", lineAt(text, syntax.Offset), syntax)
	case errors.As(err, &mismatch) && mismatch.Field == "":
		return "it is a JSON " + mismatch.Value + ", not an object"
	case errors.As(err, &mismatch):
		return fmt.Sprintf("line %d: %q is a JSON %s, not %s", lineAt(text, mismatch.Offset), fieldPath(mismatch.Field), mismatch.Value, mismatch.Type)
	}
	return err.Error()
}

// fieldPath removes the names of embedded Go structs from a field path reported by package json.
// They are the only elements with upper-case letters.
func fieldPath(path string) string {
	names := strings.Split(path, ".")
	names = slices.DeleteFunc(names, func(name string) bool { return name != strings.ToLower(name) })
	return strings.Join(names, ".")
}

func lineAt(text []byte, offset int64) int {
	offset = min(max(offset, 0), int64(len(text)))
	return 1 + bytes.Count(text[:offset], []byte("\n"))
}

// check rejects a result with impossible values or series of unequal lengths.
func check(r *scenario.Result) error {
	switch {
	case r.Scenario == "":
		return errors.New("the scenario has no name")
	case r.Nodes < 0:
		return fmt.Errorf("%d nodes", r.Nodes)
	case r.VirtualS < 0:
		return fmt.Errorf("%g s of virtual time", r.VirtualS)
	}
	for i, at := range r.Series.T {
		if i > 0 && at < r.Series.T[i-1] {
			return fmt.Errorf("sample %d is at %g s, after one at %g s", i, at, r.Series.T[i-1])
		}
	}
	s := &r.Series
	n := len(r.Series.T)
	for _, series := range []struct {
		name string
		len  int
	}{
		{"live", len(s.Live)},
		{"seen_min", len(s.SeenMin)},
		{"seen_mean", len(s.SeenMean)},
		{"seen_max", len(s.SeenMax)},
		{"tables", len(s.Tables)},
		{"calls", len(s.Calls)},
		{"failed", len(s.Failed)},
		{"p50_ms", len(s.P50Ms)},
		{"p99_ms", len(s.P99Ms)},
		{"max_ms", len(s.MaxMs)},
		{"moved", len(s.Moved)},
		{"gossip_per_s", len(s.GossipPerSec)},
	} {
		if series.len != n && series.len != 0 { // an older release may lack a series
			return fmt.Errorf("series %q has %d samples for %d points of time", series.name, series.len, n)
		}
	}
	return nil
}
