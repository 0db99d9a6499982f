package main

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"testing"
	"time"
)

func TestWheelHasNoDataDescriptors(t *testing.T) {
	modified := time.Date(2026, 1, 2, 3, 4, 6, 0, time.UTC)
	data, err := zipWithRecord([]entry{{name: "script", mode: 0o755, data: []byte("text")}}, "RECORD", modified)
	if err != nil {
		t.Fatal(err)
	}
	r, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		t.Fatal(err)
	}
	const hasDataDescriptor = 0x8
	for _, f := range r.File {
		if f.Flags&hasDataDescriptor != 0 || !f.Modified.Equal(modified) {
			t.Errorf("%s has the flags %#x and the time %v", f.Name, f.Flags, f.Modified)
		}
	}
	if text, err := fs.ReadFile(r, "script"); err != nil || string(text) != "text" || r.File[0].Mode() != 0o755 {
		t.Errorf("the script is %q (%v), with the mode %v", text, err, r.File[0].Mode())
	}
}
