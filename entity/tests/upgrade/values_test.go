//go:build process && linux

package upgrade

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

// wantValuesOf requires that got has each value of want, at the same path. Both are decoded JSON or YAML. The maps
// of got may have further keys, and may omit zero values.
func wantValuesOf(t *testing.T, want, got any) {
	t.Helper()
	for _, difference := range differences("", want, got) {
		t.Error(difference)
	}
}

func differences(path string, want, got any) (found []string) {
	switch want := want.(type) {
	case nil:
		return nil
	case map[string]any:
		fields, _ := got.(map[string]any) // Another type has none.
		for name, value := range want {
			found = append(found, differences(path+"."+name, value, fields[name])...)
		}
		return found
	case []any:
		if items, _ := got.([]any); len(items) == len(want) {
			for i := range want {
				found = append(found, differences(fmt.Sprintf("%s[%d]", path, i), want[i], items[i])...)
			}
			return found
		}
	default:
		isOmitted := got == nil && reflect.ValueOf(want).IsZero()
		if isOmitted || canonical(want) == canonical(got) {
			return nil
		}
	}
	return []string{fmt.Sprintf("%s: want %v; got %v", path, want, got)}
}

// canonical spells the numbers and durations of a scalar in one way, so that 60s equals 1m0s.
func canonical(scalar any) string {
	words := strings.Split(fmt.Sprint(scalar), " ")
	for i, word := range words {
		if d, err := time.ParseDuration(word); err == nil {
			words[i] = d.String()
		}
	}
	return strings.Join(words, " ")
}
