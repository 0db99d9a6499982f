package scenario

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
)

// TestResultKeys checks the names in a result's JSON form, which saved results and other programs
// rely on. Embedded structs add no level.
func TestResultKeys(t *testing.T) {
	text, err := json.Marshal(&Result{Provenance: Provenance{Module: "m"}, Story: "s"})
	if err != nil {
		t.Fatal(err)
	}
	var result map[string]json.RawMessage
	var summary map[string]any
	if err := json.Unmarshal(text, &result); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(result["summary"], &summary); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		got  []string
		want string
	}{
		{
			slices.Sorted(maps.Keys(result)),
			"broken checked exact faults go module nodes profile ratio replay scenario seed series story summary " +
				"trace_events trace_hash virtual_s wall_s",
		},
		{
			slices.Sorted(maps.Keys(summary)),
			"abandoned availability by_code calls convergence_s detection_s failovers false_positives first_detection_s " +
				"goroutines gossip_bytes_per_s heap_mib join_s max_ms mesh_bytes_per_s moved_net moved_partitions moved_required " +
				"p50_ms p99_ms packets_per_s partitions split_keys table_changes",
		},
	} {
		if got := strings.Join(test.got, " "); got != test.want {
			t.Errorf("%s;\nwant %s", got, test.want)
		}
	}
}
