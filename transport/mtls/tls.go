// Package mtls implements mutual TLS between nodes: it loads and reloads credentials, performs both
// sides of the handshake, and checks node names in certificates. secret.go derives credentials from a secret.
//
// Package transport has aliases of TLS, Config and Credentials, and the functions that create
// them. This package is unstable in all other names, which serve the transport.
package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/transport/certs"
)

const defaultRecheck = time.Second

// Credentials are a process's certificate and the CAs that it trusts. They are immutable.
type Credentials struct {
	Certificate tls.Certificate // with its chain and key
	CAs         *x509.CertPool  // trusted to sign the certificates of peers

	gossipKeys [][]byte // of the secrets from which they are derived, if any
}

// Config configures New.
type Config struct {
	// Load returns the current credentials, and the same pointer as before if they have not
	// changed. New calls it, and then Own does, at most once per Recheck and never concurrently.
	// Own, which every handshake calls, waits up to one second for it. Required.
	Load func() (*Credentials, error)
	// Identities maps names in certificates to roles; see transport.TLSConfig. It is copied.
	Identities map[string]string
	Recheck    time.Duration // minimum interval between calls of Load; 0: one second
	Logger     zerolog.Logger
}

// TLS holds the reloadable credentials of one process. New credentials apply from the next
// handshake and do not affect open connections. Invalid ones are logged, counted and ignored.
//
// All methods are safe for concurrent use. A TLS has no goroutine except while Load runs, and it
// needs no closing.
//
// Invariant: the certificate in creds is valid for every name in names.
type TLS struct {
	cfg        Config
	fromSecret bool // NewFromSecret has created it, so cfg is empty
	creds      atomic.Pointer[Credentials]
	configs    atomic.Pointer[configs] // cache; may lag behind creds
	start      time.Time
	checkAt    atomic.Int64 // time of the next reload, in ns since start
	loading    atomic.Bool  // a reload is in progress

	handshakes, handshakesFailed, reloads, reloadsFailed atomic.Uint64
	certificatesRefused                                  atomic.Uint64 // see CertificatesRefused

	mu       sync.Mutex
	names    []string     // node names that the certificate must contain; see RequireName
	rejected *Credentials // the last invalid credentials, so that they are logged only once
	loadErr  string       // the last error of Load, so that it is logged only once
}

// New loads the credentials and checks that the certificate is currently valid and signed by one of
// the CAs.
func New(cfg Config) (*TLS, error) {
	if cfg.Load == nil {
		return nil, errors.New("transport: TLSConfig.Load is required")
	}
	if cfg.Recheck <= 0 {
		cfg.Recheck = defaultRecheck
	}
	if err := checkIdentities(cfg.Identities); err != nil {
		return nil, err
	}
	cfg.Identities = maps.Clone(cfg.Identities)
	t := &TLS{cfg: cfg, start: time.Now()}
	creds, err := t.load()
	if err != nil {
		return nil, err
	}
	if err := validate(creds); err != nil {
		return nil, err
	}
	t.creds.Store(creds)
	t.checkAt.Store(int64(cfg.Recheck))
	return t, nil
}

// load calls Config.Load on a new goroutine, so that runtime.Goexit cannot stop the caller. It
// converts that and panics to errors, including a panic in the returned error's Error method.
func (t *TLS) load() (*Credentials, error) {
	var creds *Credentials
	err := errors.New("transport: TLSConfig.Load called runtime.Goexit")
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil {
				creds = nil
				err = fmt.Errorf("transport: TLSConfig.Load panicked: %s", panicText(p))
			}
		}()
		c, e := t.cfg.Load()
		switch {
		case e != nil:
			e = &loadError{text: e.Error(), err: e}
		case c == nil:
			e = errors.New("transport: TLSConfig.Load returned neither credentials nor an error")
		}
		creds, err = c, e
	}()
	<-done
	return creds, err
}

// loadError caches the text of an error from Config.Load, whose Error method might panic later.
type loadError struct {
	text string
	err  error
}

func (e *loadError) Error() string { return e.text }

func (e *loadError) Unwrap() error { return e.err }

// panicText formats a panic value. For arbitrary types it returns only the type name, because
// printing a cyclic value would overflow the stack.
func panicText(p any) string {
	switch p := p.(type) {
	case string:
		return p
	case runtime.Error: // fmt recovers if a user's implementation panics
		return fmt.Sprint(p)
	}
	return fmt.Sprintf("a value of type %T", p)
}

// RequireName checks that t's certificate is valid for the node called name, and makes reloads
// reject certificates that are not. An empty name means a client, and requires nothing.
func RequireName(t *TLS, name string) error {
	if name == "" {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkOwn(t.creds.Load().Certificate.Leaf, name); err != nil {
		return fmt.Errorf("this node cannot use its certificate: %w", err)
	}
	if !slices.Contains(t.names, name) {
		t.names = append(t.names, name)
	}
	return nil
}

// Own returns the current credentials. Once per Recheck it first waits up to a second for a reload.
func (t *TLS) Own() *Credentials {
	if HasSecret(t) {
		return t.creds.Load()
	}
	now := int64(time.Since(t.start))
	due := t.checkAt.Load()
	if now >= due && t.checkAt.CompareAndSwap(due, now+int64(t.cfg.Recheck)) {
		t.reload()
	}
	return t.creds.Load()
}

// loadTimeout is how long a handshake waits for Load.
const loadTimeout = time.Second

// reload reloads the credentials in the background, and waits up to loadTimeout for the result.
func (t *TLS) reload() {
	if !t.loading.CompareAndSwap(false, true) {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer t.loading.Store(false)
		t.replace(t.load())
	}()
	select {
	case <-done:
	case <-time.After(loadTimeout):
		t.cfg.Logger.Warn().Msg("loading TLS credentials is slow; using the previous ones")
	}
}

// replace makes the result of Load the current credentials if it is valid.
func (t *TLS) replace(creds *Credentials, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err != nil:
		if text := err.Error(); text != t.loadErr {
			t.loadErr = text
			t.rejectLocked(err)
		}
		return
	case creds == t.creds.Load():
		t.loadErr = ""
		t.rejected = nil
		return
	}
	t.loadErr = ""
	err = validate(creds)
	if err == nil {
		for _, name := range t.names {
			err = errors.Join(err, t.checkOwn(creds.Certificate.Leaf, name))
		}
	}
	if err != nil {
		// They are rechecked at every reload, because a certificate may not be valid yet.
		if creds != t.rejected {
			t.rejected = creds
			t.rejectLocked(err)
		}
		return
	}
	t.rejected = nil
	t.creds.Store(creds)
	t.reloads.Add(1)
	t.cfg.Logger.Info().Time("not_after", creds.Certificate.Leaf.NotAfter).Strs("names", certs.Names(creds.Certificate.Leaf)).
		Msg("new TLS certificate in use")
}

func (t *TLS) rejectLocked(err error) {
	t.reloadsFailed.Add(1)
	t.cfg.Logger.Error().Err(err).Time("old_not_after", t.creds.Load().Certificate.Leaf.NotAfter).
		Msg("failed to reload TLS credentials; keeping the previous ones")
}

// Stats returns the counters of handshakes and reloads, by name.
func (t *TLS) Stats() map[string]uint64 {
	return map[string]uint64{
		"tls_handshakes":        t.handshakes.Load(),
		"tls_handshakes_failed": t.handshakesFailed.Load(),
		"tls_reloads":           t.reloads.Load(),
		"tls_reloads_failed":    t.reloadsFailed.Load(),
	}
}

// CounterHelp returns the help text of each counter in TLS.Stats.
func CounterHelp() map[string]string {
	return map[string]string{
		"tls_handshakes":        "Successful TLS handshakes, inbound and outbound.",
		"tls_handshakes_failed": "Failed TLS handshakes, inbound and outbound, including plaintext connections to a TLS port. The log gives the reason.",
		"tls_reloads":           "Successful reloads of the certificate or the trusted CAs.",
		"tls_reloads_failed":    "Failed certificate reloads. The previous certificate stays in use. Alert on any increase.",
	}
}

// CertificatesRefused returns how many inbound handshakes have failed because one side refused the other's certificate.
func CertificatesRefused(t *TLS) uint64 { return t.certificatesRefused.Load() }

// CountRejected counts a rejected inbound connection as a failed handshake.
func CountRejected(t *TLS) { t.handshakesFailed.Add(1) }
