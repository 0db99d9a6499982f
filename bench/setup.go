package main

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/certs"
)

// setup applies to the client and the server of every library alike. A child process gets it as JSON in setupEnv.
type setup struct {
	Tuned   bool
	CertDir string   // has the files for mutual TLS; empty: plaintext
	Secret  string   // of the mesh; excludes CertDir
	Name    string   // of the server's node; empty: "server"
	Seeds   []string // of the server's node
	OneCore bool     // GOMAXPROCS=1; excludes Tuned
}

const tunedGCPercent = 400

// tuneRuntime applies the setup to this process.
func (s setup) tuneRuntime() (restore func()) {
	switch {
	case s.OneCore:
		old := runtime.GOMAXPROCS(1)
		return func() { runtime.GOMAXPROCS(old) }
	case s.Tuned:
		old := debug.SetGCPercent(tunedGCPercent)
		return func() { debug.SetGCPercent(old) }
	}
	return func() {}
}

// useTLS issues certificates for "client", "server" and the given nodes into a new CertDir, which the caller must remove.
func (s *setup) useTLS(nodes ...string) error {
	ca, err := certs.NewAuthority(certs.AuthorityOptions{})
	if err != nil {
		return err
	}
	if s.CertDir, err = os.MkdirTemp("", "meshnode-bench-"); err != nil {
		return err
	}
	pairs := map[string]*certs.Pair{"ca": ca.Pair()}
	for _, name := range append(nodes, "client", "server") {
		if pairs[name], err = ca.IssueNode(name, 24*time.Hour); err != nil {
			return err
		}
	}
	for name, pair := range pairs {
		err = errors.Join(err, pair.WriteFiles(s.file(name+".crt"), s.file(name+".key"), false))
	}
	return err
}

func (s setup) file(name string) string { return filepath.Join(s.CertDir, name) }

func (s setup) credentials(name string) func() (*transport.Credentials, error) {
	return transport.CredentialFiles(s.file(name+".crt"), s.file(name+".key"), s.file("ca.crt"))
}

// tlsConfig returns nil for plaintext.
func (s setup) tlsConfig(name string) (*tls.Config, error) {
	if s.CertDir == "" {
		return nil, nil
	}
	own, err := s.credentials(name)()
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		Certificates: []tls.Certificate{own.Certificate}, RootCAs: own.CAs, ClientCAs: own.CAs,
		ClientAuth: tls.RequireAndVerifyClientCert, ServerName: "server", MinVersion: tls.VersionTLS13,
	}, nil
}
