package mtls

import (
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/transport/certs"
	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// nodeRole is the role in Config.Identities that lets a certificate be used by a node of any name.
const nodeRole = "node"

// commonNamePrefix marks an identity that is a certificate's common name.
const commonNamePrefix = "cn:"

// spiffePrefix marks an identity that is a SPIFFE ID.
const spiffePrefix = "spiffe:"

// ErrNoNodeIdentity is an error of New.
var ErrNoNodeIdentity = errors.New("transport: no identity has the role node, so no server would be accepted; add the name in the nodes' certificate")

// rolesByRank returns the roles of Config.Identities, the lowest first.
func rolesByRank() []string { return []string{"read", "call", "admin", nodeRole} }

// CheckIdentity validates one entry of Config.Identities.
func CheckIdentity(name, role string) error {
	switch {
	case strings.TrimPrefix(name, commonNamePrefix) == "":
		return errors.New("an identity without a name; want a DNS name, a URI or cn:NAME")
	case !slices.Contains(rolesByRank(), role):
		return fmt.Errorf("the identity %q has the role %q; want node, admin, call or read", name, role)
	}
	return nil
}

func checkIdentities(identities map[string]string) error {
	for name, role := range identities {
		if err := CheckIdentity(name, role); err != nil {
			return fmt.Errorf("transport: %w", err)
		}
	}
	if identities != nil && !slices.Contains(slices.Collect(maps.Values(identities)), nodeRole) {
		return ErrNoNodeIdentity
	}
	return nil
}

// identitiesOf returns the names by which Config.Identities can match a certificate. No kind of name can pose as another.
func identitiesOf(leaf *x509.Certificate) (names []string) {
	for _, name := range leaf.DNSNames {
		if !strings.Contains(name, ":") {
			names = append(names, name)
		}
	}
	for _, uri := range leaf.URIs {
		if uri.Scheme != "" && uri.Scheme+":" != commonNamePrefix {
			names = append(names, uri.String())
		}
	}
	if leaf.Subject.CommonName != "" {
		names = append(names, commonNamePrefix+leaf.Subject.CommonName)
	}
	return names
}

// svidProblem returns why the X509-SVID standard forbids a workload to use leaf with a SPIFFE ID, or "".
func svidProblem(leaf *x509.Certificate) string {
	switch {
	case len(leaf.URIs) > 1:
		return "it has more than one URI"
	case leaf.IsCA || leaf.KeyUsage&(x509.KeyUsageCertSign|x509.KeyUsageCRLSign) != 0:
		return "it is the certificate of a CA"
	}
	return ""
}

// Identify returns the name and the role of a trusted certificate, for every listener. The role is "read", "call", "admin" or
// "node", or "" for the default. If t has identities, the name is the one that matches, without "cn:", because the CA may
// not vouch for the others. Identify fails if none matches. t may be nil.
func Identify(t *TLS, leaf *x509.Certificate) (name, role string, err error) {
	if t == nil || t.cfg.Identities == nil {
		return certs.Subject(leaf), certs.Role(leaf), nil
	}
	names := identitiesOf(leaf)
	for _, name := range names {
		if problem := svidProblem(leaf); problem != "" && strings.HasPrefix(name, spiffePrefix) && t.cfg.Identities[name] != "" {
			return "", "", fmt.Errorf("%w: it names %.256q, but is no X509-SVID, because %s", connerr.ErrCertificateName, name, problem)
		}
	}
	for _, role := range rolesByRank() {
		if i := slices.IndexFunc(names, func(name string) bool { return t.cfg.Identities[name] == role }); i >= 0 {
			return strings.TrimPrefix(names[i], commonNamePrefix), role, nil
		}
	}
	return "", "", fmt.Errorf("%w: it names %.256q, none of which is, with this exact spelling, in TLSConfig.Identities (--tls-identity)", connerr.ErrCertificateName, names)
}

// checkNode returns an error unless leaf may be used by some node.
func (t *TLS) checkNode(leaf *x509.Certificate) error {
	_, role, err := Identify(t, leaf)
	hasAdminRights := t.cfg.Identities == nil && (role == "" || role == "admin")
	switch {
	case err != nil:
		return err
	case role != nodeRole && !hasAdminRights:
		return fmt.Errorf("%w: it is for clients with the role %s, not for nodes", connerr.ErrCertificateUse, role)
	case !allowsUsage(leaf, x509.ExtKeyUsageServerAuth):
		return fmt.Errorf("%w: it is for clients, not for nodes", connerr.ErrCertificateUse)
	}
	return nil
}

// checkNodeName returns an error unless leaf may be used by the node called name.
func (t *TLS) checkNodeName(leaf *x509.Certificate, name string) error {
	const remedy = "to share one certificate among the nodes, give its name the role node in TLSConfig.Identities (--tls-identity), also on each client"
	names := certs.Names(leaf)
	switch {
	case HasSecret(t) || t.cfg.Identities != nil || slices.Contains(names, name):
		return t.checkNode(leaf)
	case len(names) == 0:
		return fmt.Errorf("%w: the certificate belongs to the client %.128q, so no node can use it; want a certificate for the node %q; %s",
			connerr.ErrCertificateName, certs.Subject(leaf), name, remedy)
	}
	return fmt.Errorf("%w: it names %.256q, not %q; %s", connerr.ErrCertificateName, names, name, remedy)
}

// checkOwn is checkNodeName for this node's certificate. One that was issued for a service often lacks the usage for clients.
func (t *TLS) checkOwn(leaf *x509.Certificate, name string) error {
	if err := t.checkNodeName(leaf, name); err != nil || t.cfg.Identities == nil || allowsUsage(leaf, x509.ExtKeyUsageClientAuth) {
		return err
	}
	return fmt.Errorf("%w: it lacks the extended key usage clientAuth, which a node needs to connect to the others", connerr.ErrCertificateUse)
}
