package mtls

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"sync"

	"github.com/meshnode/meshnode/internal/base/textfile"
)

// CredentialFiles returns a Config.Load that reads PEM files; see transport.CredentialFiles.
//
// Each call rereads the files and compares their content, so they may be replaced by a rename, in
// place, or through a symbolic link. Load fails while the key does not match the certificate.
func CredentialFiles(cert, key, ca string) func() (*Credentials, error) {
	f := &credentialFiles{paths: [3]string{cert, key, ca}}
	return f.load
}

// credentialFiles caches the parsed credentials until the content of the files changes.
//
// Invariant: creds and err are the result of parsing text.
type credentialFiles struct {
	paths [3]string // certificate, key, CAs

	mu    sync.Mutex
	text  [3][]byte
	creds *Credentials
	err   error
}

func (f *credentialFiles) load() (*Credentials, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var text [3][]byte
	same := f.creds != nil || f.err != nil
	for i, path := range f.paths {
		var err error
		if text[i], err = textfile.Read(path); err != nil {
			return nil, fmt.Errorf("transport: %w", err)
		}
		same = same && bytes.Equal(text[i], f.text[i])
	}
	if !same {
		f.text = text
		f.creds, f.err = f.parse()
	}
	return f.creds, f.err
}

func (f *credentialFiles) parse() (*Credentials, error) {
	pair, err := tls.X509KeyPair(f.text[0], f.text[1])
	if err != nil {
		return nil, fmt.Errorf("transport: certificate %s with key %s: %w", f.paths[0], f.paths[1], err)
	}
	cas, err := parseCAs(f.text[2])
	if err != nil {
		return nil, fmt.Errorf("transport: CA file %s: %w", f.paths[2], err)
	}
	return &Credentials{Certificate: pair, CAs: cas}, nil
}

// parseCAs parses a CA bundle. It fails if there is no PEM block, or if one is malformed or not a
// valid certificate. Text between the blocks, such as comments, is ignored.
func parseCAs(text []byte) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	found := 0
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("it holds a %s; want certificates only", block.Type)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		pool.AddCert(cert)
		found++
	}
	// pem.Decode skips malformed blocks, so count the boundary lines. Either one may be damaged, or both indented.
	lines := []byte("\n")
	for line := range bytes.Lines(text) {
		lines = append(lines, bytes.TrimLeft(line, " \t")...)
	}
	blocks := max(bytes.Count(lines, []byte("\n-----BEGIN")), bytes.Count(lines, []byte("\n-----END")))
	if found < blocks {
		return nil, fmt.Errorf("it holds malformed PEM: %d of %d blocks cannot be decoded, or are indented", blocks-found, blocks)
	}
	if found == 0 {
		return nil, errors.New("it holds no PEM certificate")
	}
	return pool, nil
}
