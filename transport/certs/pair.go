package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/meshnode/meshnode/internal/base/textfile"
)

// ErrExists means that a file already exists.
var ErrExists = errors.New("certs: file exists")

// Pair is a certificate with its private key, both in PEM. Cert may be a bundle, as during the
// rotation of a CA; the certificate that matches Key is then used.
type Pair struct {
	Cert []byte
	Key  []byte // secret; PKCS #8 if this package generated it
}

func newPair(der []byte, key *ecdsa.PrivateKey) (*Pair, error) {
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	return &Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}),
	}, nil
}

// parse returns the key, and the first certificate that matches it.
func (p *Pair) parse() (*x509.Certificate, crypto.Signer, error) {
	both, err := tls.X509KeyPair(p.Cert, p.Key) // considers only the first certificate
	for block, rest := pem.Decode(p.Cert); err != nil && block != nil; block, rest = pem.Decode(rest) {
		if later, laterErr := tls.X509KeyPair(rest, p.Key); laterErr == nil {
			both, err = later, nil
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("certs: %w", err)
	}
	key, ok := both.PrivateKey.(crypto.Signer)
	if !ok {
		return nil, nil, errors.New("certs: the private key cannot sign")
	}
	return both.Leaf, key, nil
}

// Certificate returns the parsed certificate. It fails if the key does not match it.
func (p *Pair) Certificate() (*x509.Certificate, error) {
	cert, _, err := p.parse()
	return cert, err
}

// ReadFiles reads a PEM certificate and its key, and checks that they match.
func ReadFiles(certFile, keyFile string) (*Pair, error) {
	cert, err := textfile.Read(certFile)
	if err != nil {
		return nil, err
	}
	key, err := textfile.Read(keyFile)
	if err != nil {
		return nil, err
	}
	p := &Pair{Cert: cert, Key: key}
	if _, _, err := p.parse(); err != nil {
		return nil, fmt.Errorf("%s and %s: %w", certFile, keyFile, err)
	}
	return p, nil
}

// WriteFiles writes both files, creating directories as needed. The key file has mode 0600. Each
// file is replaced atomically. If either file exists and overwrite is false, WriteFiles writes
// nothing and returns [ErrExists].
func (p *Pair) WriteFiles(certFile, keyFile string, overwrite bool) error {
	for _, file := range []string{certFile, keyFile} {
		if _, err := os.Lstat(file); !overwrite && err == nil {
			return fmt.Errorf("%w: %s", ErrExists, file)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := writeFile(keyFile, p.Key, 0o600); err != nil {
		return err
	}
	return writeFile(certFile, p.Cert, 0o644)
}

// writeFile replaces path atomically, by renaming a temporary file.
func writeFile(path string, data []byte, mode fs.FileMode) (err error) {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".meshnode-*") // mode 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}()
	_, err = f.Write(data)
	if err = errors.Join(err, f.Chmod(mode), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
