package transport_test

import (
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/certs"
)

// identity holds the paths of a process's PEM files.
type identity struct{ cert, key, ca string }

func newIdentity(t *testing.T, authority *certs.Authority) identity {
	t.Helper()
	dir := t.TempDir()
	id := identity{filepath.Join(dir, "a.crt"), filepath.Join(dir, "a.key"), filepath.Join(dir, "ca.crt")}
	if err := os.WriteFile(id.ca, authority.Pair().Cert, 0o600); err != nil {
		t.Fatal(err)
	}
	id.issue(t, authority)
	return id
}

func (id identity) issue(t *testing.T, authority *certs.Authority) {
	t.Helper()
	pair, err := authority.IssueNode("a", time.Hour)
	if err = errors.Join(err, pair.WriteFiles(id.cert, id.key, true)); err != nil {
		t.Fatal(err)
	}
}

func newAuthority(t *testing.T) *certs.Authority {
	t.Helper()
	authority, err := certs.NewAuthority(certs.AuthorityOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return authority
}

// CredentialFiles returns a new pointer exactly when the files have changed.
func TestCredentialFiles(t *testing.T) {
	t.Parallel()
	authority := newAuthority(t)
	id := newIdentity(t, authority)
	load := transport.CredentialFiles(id.cert, id.key, id.ca)
	first, err := load()
	if err != nil || first.CAs == nil || certs.Names(first.Certificate.Leaf)[0] != "a" {
		t.Fatalf("%+v, %v", first, err)
	}
	if again, err := load(); again != first || err != nil {
		t.Errorf("the same files make other credentials, %v", err)
	}
	id.issue(t, authority)
	second, err := load()
	if err != nil || second == first || second.Certificate.Leaf.SerialNumber.Cmp(first.Certificate.Leaf.SerialNumber) == 0 {
		t.Errorf("a new certificate is not seen: %v", err)
	}
	if err := os.WriteFile(id.cert, authority.Pair().Cert, 0o600); err != nil {
		t.Fatal(err)
	}
	if creds, err := load(); creds != nil || err == nil {
		t.Errorf("a certificate beside the key of another: %v, %v", creds, err)
	}
}

// A damaged block in a CA bundle is an error. Skipping it would silently distrust that CA.
func TestCredentialFilesRejectsMalformedCA(t *testing.T) {
	t.Parallel()
	authority := newAuthority(t)
	id, good := newIdentity(t, authority), string(authority.Pair().Cert)
	notBase64 := strings.Replace(good, "\n", "\n!", 1)
	for name, c := range map[string]struct {
		bundle    string
		malformed bool
	}{
		"comments":       {"# from -----BEGIN on\n" + good + "\nsubject=b\n" + good + "# end", false},
		"CRLF":           {strings.ReplaceAll(good+good, "\n", "\r\n"), false},
		"invalid first":  {notBase64 + good, true},
		"invalid last":   {good + notBase64, true},
		"invalid only":   {notBase64, true},
		"indented":       {good + "  " + strings.ReplaceAll(good, "\n", "\n  "), true},
		"truncated":      {good + good[:len(good)/2], true},
		"no BEGIN line":  {good + good[1:], true},
		"no final break": {good + strings.TrimSpace(good) + good, true},
	} {
		if err := os.WriteFile(id.ca, []byte(c.bundle), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := transport.CredentialFiles(id.cert, id.key, id.ca)()
		if (err != nil) != c.malformed || err != nil && !strings.Contains(err.Error(), "malformed PEM") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// NewTLS rejects credentials that no peer would accept.
func TestNewTLS(t *testing.T) {
	t.Parallel()
	id := newIdentity(t, newAuthority(t))
	foreign := newIdentity(t, newAuthority(t))
	failed := errors.New("the disk is gone")
	for _, c := range []struct {
		name string
		load func() (*transport.Credentials, error)
		want string // a part of the error; empty: none
	}{
		{"good files", transport.CredentialFiles(id.cert, id.key, id.ca), ""},
		{"no load", nil, "Load"},
		{"load fails", func() (*transport.Credentials, error) { return nil, failed }, failed.Error()},
		{"no credentials", func() (*transport.Credentials, error) { return nil, nil }, "credentials"},
		{"another authority", transport.CredentialFiles(id.cert, id.key, foreign.ca), "unknown authority"},
	} {
		x, err := transport.NewTLS(transport.TLSConfig{Load: c.load})
		switch {
		case c.want == "" && (err != nil || x.Valid() != nil):
			t.Errorf("%s: %v", c.name, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%s: %v, want an error with %q", c.name, err, c.want)
		}
	}
}

// A TLS verifies peer certificates as a handshake would, and reloads its own from the files.
func TestTLS(t *testing.T) {
	t.Parallel()
	authority := newAuthority(t)
	id, foreign := newIdentity(t, authority), newIdentity(t, newAuthority(t))
	x, err := transport.NewTLS(transport.TLSConfig{Load: transport.CredentialFiles(id.cert, id.key, id.ca), Recheck: time.Nanosecond})
	if err != nil {
		t.Fatal(err)
	}
	first := x.Own()
	if err := x.Verify([]*x509.Certificate{first.Certificate.Leaf}); err != nil {
		t.Errorf("its own certificate: %v", err)
	}
	theirs, err := transport.CredentialFiles(foreign.cert, foreign.key, foreign.ca)()
	if err != nil {
		t.Fatal(err)
	}
	if err := x.Verify([]*x509.Certificate{theirs.Certificate.Leaf}); err == nil {
		t.Error("a certificate of another authority is accepted")
	}
	id.issue(t, authority)
	if x.Own() == first || x.Stats()["tls_reloads"] != 1 {
		t.Errorf("the new certificate was not taken: %v", x.Stats())
	}
}
