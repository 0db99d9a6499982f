package memory

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestHandoffFormatIsPinned(t *testing.T) {
	const pinned = "\x01k\x01s\x00\x02\x03\x04\x05\x06\x00\x00\x00"
	records, err := readRecords(strings.NewReader("\x01" + pinned))
	if err != nil || records[0].key != "k" || records[0].state.Schema != 2 || records[0].base != 4 || records[0].state.Position.Seq != 6 {
		t.Fatal(records, err)
	}
	if again, _ := records[0].writeTo(io.Discard, nil); string(again) != pinned {
		t.Errorf("it writes %q", again)
	}
	if _, err := readRecords(strings.NewReader("\x02" + pinned)); !strings.Contains(fmt.Sprint(err), "newer release") {
		t.Errorf("a newer format: %v", err)
	}
}
