package handoff

import (
	"bytes"
	"strings"
	"testing"
)

func TestStateWriterKeepsTheBytesUntilItIsClosed(t *testing.T) {
	w := new(stateWriter)
	want := ""
	for i, size := range []int{0, 1, 300, pieceBytes, 3*pieceBytes + 1, 5} {
		text := strings.Repeat(string(rune('a'+i)), size)
		_, _ = w.WriteString(text)
		want += text
	}
	pieces, size := w.close()
	if _, err := w.Write([]byte("late")); err == nil {
		t.Error("a write after Export has succeeded")
	}
	if got := bytes.Join(pieces, nil); string(got) != want || size != len(want) {
		t.Errorf("got %d bytes, and the size %d; want %d", len(got), size, len(want))
	}
}
