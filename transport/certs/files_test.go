package certs

import (
	"os"
	"path/filepath"
	"testing"
)

// A failed WriteFiles leaves no temporary file, and no certificate without its key.
func TestWriteFilesFailure(t *testing.T) {
	t.Parallel()
	pair, err := authority(t).IssueNode("a", DefaultValid)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file, folder := filepath.Join(dir, "file"), filepath.Join(dir, "folder")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(folder, "full"), 0o700); err != nil {
		t.Fatal(err)
	}
	crt := filepath.Join(dir, "a.crt")
	for what, key := range map[string]string{
		"in a folder that is a file": filepath.Join(file, "a.key"),
		"in the place of a folder":   folder,
	} {
		if err := pair.WriteFiles(crt, key, true); err == nil {
			t.Errorf("%s: no error", what)
		}
	}
	left, err := filepath.Glob(filepath.Join(dir, "*"))
	hidden, _ := filepath.Glob(filepath.Join(dir, ".*"))
	if err != nil || len(left) != 2 || len(hidden) != 0 {
		t.Errorf("left behind: %v, %v, %v", left, hidden, err)
	}
}

// LoadAuthority rejects a node's certificate and an incomplete pair.
func TestLoadAuthorityRejectsInvalidPair(t *testing.T) {
	t.Parallel()
	node, err := authority(t).IssueNode("a", DefaultValid)
	if err != nil {
		t.Fatal(err)
	}
	for what, pair := range map[string]*Pair{"a node's": node, "empty": {}, "no key": {Cert: node.Cert}} {
		if ca, err := LoadAuthority(pair); ca != nil || err == nil {
			t.Errorf("%s: %v, %v", what, ca, err)
		}
	}
	if _, err := (&Pair{Cert: []byte("text"), Key: node.Key}).Certificate(); err == nil {
		t.Error("a text is a certificate")
	}
}
