package mesh

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/certs"
	"github.com/meshnode/meshnode/internal/ratelog"
)

// The protocols for TLS negotiation (ALPN).
const (
	protoMesh   = "meshnode/1"
	protoGossip = "meshnode-gossip/1"
	protoHTTP1  = "http/1.1"
)

// DefaultRecheck is the default of TLSConfig.Recheck.
const DefaultRecheck = time.Second

// Credentials are the certificate with which a process proves its name, and the CAs that it trusts.
// They are immutable.
type Credentials struct {
	Certificate tls.Certificate // with its chain and key
	CAs         *x509.CertPool  // trusted to sign the certificates of peers
}

// TLSConfig says where credentials come from.
type TLSConfig struct {
	// Load returns the current credentials. If nothing has changed, it returns the same pointer as
	// before. NewTLS calls it, and later handshakes do, at most once per Recheck and one at a time.
	// A handshake waits for it for one second at most, then continues with the old credentials.
	// CredentialFiles returns a Load for files. Required.
	Load    func() (*Credentials, error)
	Recheck time.Duration // 0: DefaultRecheck
	Logger  zerolog.Logger
}

// TLS makes and verifies TLS connections: version 1.3 at least, with certificates on both sides.
// New credentials apply from the next handshake on. Open connections stay open. If new credentials
// are invalid, TLS logs and counts that, and keeps the old ones.
//
// All methods are safe for concurrent use. A TLS has no goroutine except while Load runs, and it
// needs no closing.
//
// Invariant: the credentials in state have been checked against every bound name.
type TLS struct {
	cfg     TLSConfig
	log     zerolog.Logger // for events that strangers cause: bursts are cut
	counts  [tlsCounterCount]atomic.Uint64
	state   atomic.Pointer[tlsState]
	start   time.Time
	checkAt atomic.Int64 // time of the next look at the credentials, in ns since start
	loading atomic.Bool  // a goroutine is looking at them

	mu      sync.Mutex
	names   []string     // that the certificate must contain
	refused *Credentials // the last ones that were invalid
	failure string       // text of the last Load's error, if it failed
}

// tlsState holds one set of credentials and the configurations made from it.
type tlsState struct {
	creds                *Credentials
	server, mesh, gossip *tls.Config
}

// NewTLS loads the credentials and checks that they are valid now: the certificate has not expired,
// and one of the CAs has signed it.
func NewTLS(cfg TLSConfig) (*TLS, error) {
	if cfg.Load == nil {
		return nil, errors.New("transport: TLSConfig without Load")
	}
	if cfg.Recheck <= 0 {
		cfg.Recheck = DefaultRecheck
	}
	t := &TLS{
		cfg: cfg, start: time.Now(),
		log: ratelog.Limit(cfg.Logger, 20),
	}
	creds, err := t.load()
	if err != nil {
		return nil, err
	}
	state, err := newTLSState(creds)
	if err != nil {
		return nil, err
	}
	t.state.Store(state)
	t.checkAt.Store(int64(cfg.Recheck))
	return t, nil
}

// load calls the user's Load on a goroutine of its own, so that Load may end that goroutine. It
// turns a panic into an error, even a panic in a method of the error that Load returns.
func (t *TLS) load() (*Credentials, error) {
	var creds *Credentials
	err := errors.New("transport: TLSConfig.Load ended its goroutine (runtime.Goexit)")
	over := make(chan struct{})
	go func() {
		defer close(over)
		defer func() {
			if p := recover(); p != nil {
				creds, err = nil, fmt.Errorf("transport: TLSConfig.Load panicked: %s", panicText(p))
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
	<-over
	return creds, err
}

// loadError keeps the text of a user's error, so that the error's own methods are not called again.
type loadError struct {
	text string
	err  error
}

// Error implements error.
func (e *loadError) Error() string { return e.text }

// Unwrap returns the user's own error.
func (e *loadError) Unwrap() error { return e.err }

// panicText describes the value with which the user's code panicked. If that value may contain
// itself, the text names only its type.
func panicText(p any) string {
	switch p := p.(type) {
	case string:
		return p
	case runtime.Error: // or the user's own, with methods that may panic as well
		return fmt.Sprint(p)
	}
	return fmt.Sprintf("a value of type %T", p)
}

// bind requires that the current certificate and all later ones belong to the node called name.
func (t *TLS) bind(name string) error {
	if name == "" {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := isNode(t.state.Load().creds.Certificate.Leaf, name); err != nil {
		return fmt.Errorf("this node cannot use its certificate: %w", err)
	}
	if !slices.Contains(t.names, name) {
		t.names = append(t.names, name)
	}
	return nil
}

// isNode returns nil if a certificate belongs to the node called name, else an error that says why
// not.
func isNode(leaf *x509.Certificate, name string) error {
	names := certs.Names(leaf)
	switch {
	case slices.Contains(names, name):
		return forNodes(leaf)
	case len(names) == 0:
		return fmt.Errorf("%w: it is that of the client %.128q, which no node can use; want one of the node %q",
			ErrCertificateName, leaf.Subject.CommonName, name)
	}
	return fmt.Errorf("%w: it names %.256q, not %q", ErrCertificateName, names, name)
}

// forNodes returns nil if a certificate may be used at both ends of a connection, as nodes need.
func forNodes(leaf *x509.Certificate) error {
	if role := certs.Role(leaf); role != "" && role != "admin" { // a member would be admin
		return fmt.Errorf("%w: it is for clients with the role %s, not for nodes", ErrCertificateUse, role)
	}
	for _, use := range leaf.ExtKeyUsage {
		if use == x509.ExtKeyUsageServerAuth || use == x509.ExtKeyUsageAny {
			return nil
		}
	}
	if len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 {
		return nil // the certificate does not restrict its use
	}
	return fmt.Errorf("%w: it is for clients, not for nodes", ErrCertificateUse)
}

// current returns the state for new handshakes. At most once per Recheck, it first looks for new
// credentials.
func (t *TLS) current() *tlsState {
	now, due := int64(time.Since(t.start)), t.checkAt.Load()
	if now >= due && t.checkAt.CompareAndSwap(due, now+int64(t.cfg.Recheck)) {
		t.reload()
	}
	return t.state.Load()
}

// loadPatience is how long a handshake waits for Load.
const loadPatience = time.Second

// reload looks for new credentials. It returns when that is done, or after loadPatience.
func (t *TLS) reload() {
	if !t.loading.CompareAndSwap(false, true) {
		return
	}
	over := make(chan struct{})
	go func() {
		defer close(over)
		defer t.loading.Store(false)
		t.replace(t.load())
	}()
	timer := time.NewTimer(loadPatience)
	defer timer.Stop()
	select {
	case <-over:
	case <-timer.C:
		t.cfg.Logger.Warn().Msg("the TLS credentials take long to load; the old ones stay until then")
	}
}

// replace makes the result of Load the current credentials if it is valid.
func (t *TLS) replace(creds *Credentials, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err != nil:
		if text := err.Error(); text != t.failure {
			t.failure = text
			t.rejectLocked(err)
		}
		return
	case creds == t.state.Load().creds:
		t.failure, t.refused = "", nil
		return
	}
	t.failure = ""
	state, err := newTLSState(creds)
	if err == nil {
		for _, name := range t.names {
			err = errors.Join(err, isNode(creds.Certificate.Leaf, name))
		}
	}
	if err != nil {
		// They are checked again each time, because a certificate that is not valid yet may become
		// so.
		if creds != t.refused {
			t.refused = creds
			t.rejectLocked(err)
		}
		return
	}
	t.refused = nil
	t.state.Store(state)
	t.count(TLSReloads)
	t.cfg.Logger.Info().Time("not_after", creds.Certificate.Leaf.NotAfter).Strs("names", certs.Names(creds.Certificate.Leaf)).
		Msg("new TLS certificate in use")
}

func (t *TLS) rejectLocked(err error) {
	t.count(TLSReloadsFailed)
	t.cfg.Logger.Error().Err(err).Time("old_not_after", t.state.Load().creds.Certificate.Leaf.NotAfter).
		Msg("the new TLS certificate cannot be used; the old one stays")
}

// newTLSState returns the state for creds, which must be valid now.
func newTLSState(creds *Credentials) (*tlsState, error) {
	cert := &creds.Certificate
	if cert.Leaf == nil || creds.CAs == nil {
		return nil, errors.New("transport: credentials without a parsed certificate or without CAs")
	}
	if err := verifyChain(cert.Leaf, creds.CAs, intermediates(cert), x509.ExtKeyUsageAny); err != nil {
		return nil, fmt.Errorf("own certificate: %w", err)
	}
	return configure(creds), nil
}

// configure returns the state for creds without checking them.
func configure(creds *Credentials) *tlsState {
	cert := &creds.Certificate
	base := tls.Config{
		MinVersion: tls.VersionTLS13,
		// A resumed session would bypass the rotation of certificates. Connections live long
		// anyway.
		SessionTicketsDisabled: true,
		// Small first records help browsers. Here they only cost time.
		DynamicRecordSizingDisabled: true,
	}
	s := &tlsState{creds: creds, server: base.Clone()}
	s.server.Certificates = []tls.Certificate{*cert}
	s.server.ClientAuth, s.server.ClientCAs = tls.RequireAndVerifyClientCert, creds.CAs
	s.server.NextProtos = []string{protoMesh, protoGossip, protoHTTP1} // HTTP to be told that it is wrong here
	s.server.VerifyConnection = func(cs tls.ConnectionState) error {
		if cs.NegotiatedProtocol == protoGossip {
			return forNodes(cs.PeerCertificates[0])
		}
		return nil
	}
	s.mesh = base.Clone()
	s.mesh.NextProtos = []string{protoMesh}
	// Always send our certificate. By default, a client sends none if the server's list of CAs does
	// not match it. The server could then not say what is wrong with the certificate.
	s.mesh.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	// Node names are not host names. So VerifyConnection checks the chain, and the endpoint checks
	// the name.
	s.mesh.InsecureSkipVerify = true
	s.mesh.VerifyConnection = func(cs tls.ConnectionState) error {
		pool := x509.NewCertPool()
		for _, c := range cs.PeerCertificates[1:] {
			pool.AddCert(c)
		}
		return verifyChain(cs.PeerCertificates[0], creds.CAs, pool, x509.ExtKeyUsageServerAuth)
	}
	s.gossip = s.mesh.Clone()
	s.gossip.NextProtos = []string{protoGossip}
	return s
}

func intermediates(cert *tls.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, der := range cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			pool.AddCert(c)
		}
	}
	return pool
}

// verifyChain checks a certificate at this moment. Its errors wrap a named one, such as
// ErrUnknownCA.
func verifyChain(leaf *x509.Certificate, roots, between *x509.CertPool, use x509.ExtKeyUsage) error {
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{use}})
	return chainError(err)
}

// Verify returns nil if this process would accept a node's certificates (Conn.Certificates) now,
// with the CAs that it trusts now. Otherwise it returns the error that a handshake would, such as
// ErrCertificateExpired or ErrUnknownCA. An empty chain is accepted.
func (t *TLS) Verify(chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return nil
	}
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	return verifyChain(chain[0], t.current().creds.CAs, between, x509.ExtKeyUsageServerAuth)
}

// Own returns the credentials for new handshakes. Like a handshake, it first looks for new ones.
func (t *TLS) Own() *Credentials { return t.current().creds }

// Valid returns nil if peers that trust the same CAs accept this process's certificate now, else
// the reason why not. Like a handshake, it first looks for a new certificate.
func (t *TLS) Valid() error {
	creds := t.current().creds
	return verifyChain(creds.Certificate.Leaf, creds.CAs, intermediates(&creds.Certificate), x509.ExtKeyUsageAny)
}
