package handoff

import (
	"bytes"
	"encoding/gob"
	"io"
	"slices"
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

func TestStateReaderLetsDecodersTakeTurns(t *testing.T) {
	var encoded bytes.Buffer
	for _, value := range []int{1, 2} {
		_ = gob.NewEncoder(&encoded).Encode(value)
	}
	encoded.WriteString("the rest")
	r := &stateReader{later: append(slices.Collect(slices.Chunk(encoded.Bytes(), 3)), nil)}
	for _, want := range []int{1, 2} {
		var got int
		if err := gob.NewDecoder(r).Decode(&got); err != nil || got != want {
			t.Fatalf("got %d, %v; want %d", got, err, want)
		}
	}
	rest := make([]byte, 100)
	if n, err := r.Read(rest); string(rest[:n]) != "the rest" || err != nil {
		t.Errorf("got %q, %v", rest[:n], err)
	}
	if n, err := r.Read(rest); n != 0 || err != io.EOF {
		t.Errorf("at the end: %d, %v", n, err)
	}
}
