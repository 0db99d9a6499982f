package testca

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/transport/mtls"
)

// Files holds the paths of one process's PEM files.
type Files struct{ Cert, Key, CA string }

// NewFiles returns the paths for the process called name. It creates no file.
func NewFiles(dir, name string) Files {
	at := func(end string) string { return filepath.Join(dir, name+end) }
	return Files{at(".crt"), at(".key"), at(".ca")}
}

// TLS returns a TLS that rereads the files at every use.
func (f Files) TLS(t testing.TB, log zerolog.Logger) *mtls.TLS {
	t.Helper()
	x, err := mtls.New(mtls.Config{Load: mtls.CredentialFiles(f.Cert, f.Key, f.CA), Recheck: time.Nanosecond, Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// Trust writes the CA file.
func (f Files) Trust(t testing.TB, cas ...*CA) {
	t.Helper()
	var bundle []byte
	for _, ca := range cas {
		bundle = append(bundle, ca.Pair().Cert...)
	}
	Replace(t, f.CA, bundle)
}

// Replace replaces a file atomically.
func Replace(t testing.TB, path string, data []byte) {
	t.Helper()
	err := os.WriteFile(path+".new", data, 0o600)
	if err = errors.Join(err, os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
}

// Issue writes a new certificate and key for the node called name.
func (f Files) Issue(t testing.TB, ca *CA, name string) {
	t.Helper()
	pair, err := ca.IssueNode(name, time.Hour)
	if err = errors.Join(err, pair.WriteFiles(f.Cert, f.Key, true)); err != nil {
		t.Fatal(err)
	}
}
