package mongodb

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"

	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/auth"

	"github.com/meshnode/meshnode/entity/store/internal/password"
)

// The driver's options take only a fixed password. Its registry of mechanisms is the one way to supply another for each
// connection.
const (
	rotatingMechanism = "MESHNODE-PASSWORD-FILE"
	// The properties of that mechanism.
	fileProperty      = "file"
	mechanismProperty = "mechanism" // that of the URL
)

//nolint:gochecknoinits // The driver's registry has no lock, so a later write could race with another client.
func init() { auth.RegisterAuthenticatorFactory(rotatingMechanism, newRotatingAuthenticator) }

// applyCredentials makes each new connection use the current password and certificate.
func applyCredentials(opts *options.ClientOptions, cfg Config) error {
	if initial := opts.TLSConfig; initial != nil && len(initial.Certificates) > 0 {
		initial.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if current, _, err := parseURL(cfg.URL); err == nil {
				return &current.TLSConfig.Certificates[0], nil
			}
			return &initial.Certificates[0], nil // The file is being replaced.
		}
	}
	if cfg.Password == "" && cfg.PasswordFile == "" {
		return nil
	}
	if opts.Auth == nil {
		return errors.New("mongodb: a password needs a user; use a URL such as mongodb://user@host")
	}
	opts.Auth.Password = cfg.Password
	opts.Auth.PasswordSet = true
	if cfg.PasswordFile == "" {
		return nil
	}
	if _, err := password.Open(cfg.PasswordFile); err != nil { // The driver's errors are not shown.
		return fmt.Errorf("mongodb: %w", err)
	}
	properties := map[string]string{fileProperty: cfg.PasswordFile, mechanismProperty: opts.Auth.AuthMechanism}
	maps.Copy(properties, opts.Auth.AuthMechanismProperties)
	opts.Auth.AuthMechanism = rotatingMechanism
	opts.Auth.AuthMechanismProperties = properties
	return nil
}

// rotatingAuthenticator runs one of the driver's own mechanisms with the current password.
type rotatingAuthenticator struct {
	user       auth.Cred
	mechanisms []string
	passwords  *password.File
}

func newRotatingAuthenticator(cred *auth.Cred, _ *http.Client) (auth.Authenticator, error) {
	passwords, err := password.Open(cred.Props[fileProperty])
	a := &rotatingAuthenticator{user: *cred, mechanisms: []string{cred.Props[mechanismProperty]}, passwords: passwords}
	if a.mechanisms[0] == "" { // The driver does not negotiate for a custom mechanism, so try both SCRAM versions.
		a.mechanisms = []string{auth.SCRAMSHA256, auth.SCRAMSHA1}
	}
	a.user.Props = maps.Clone(cred.Props)
	delete(a.user.Props, fileProperty)
	delete(a.user.Props, mechanismProperty)
	return a, err
}

// Auth tries both passwords during a rotation.
func (a *rotatingAuthenticator) Auth(ctx context.Context, conn *driver.AuthConfig) (err error) {
	for range password.MaxLogins {
		tried := a.passwords.Get()
		err = a.logIn(ctx, conn, tried)
		if !isUnauthenticated(err) || !a.passwords.Reject(tried) {
			break
		}
	}
	return err
}

func (a *rotatingAuthenticator) Reauth(ctx context.Context, conn *driver.AuthConfig) error {
	return a.Auth(ctx, conn)
}

func (a *rotatingAuthenticator) logIn(ctx context.Context, conn *driver.AuthConfig, password string) (err error) {
	cred := a.user
	cred.Password = password
	for _, name := range a.mechanisms {
		mechanism, invalid := auth.CreateAuthenticator(name, &cred, http.DefaultClient)
		if invalid != nil {
			err = errors.New("the password or the options do not suit the mechanism " + name) // The details may quote the password.
		} else if err = mechanism.Auth(ctx, conn); !isUnauthenticated(err) {
			break
		}
	}
	return err
}

// isUnauthenticated excludes the network errors of a login.
func isUnauthenticated(err error) bool {
	const (
		codeAuthenticationFailed = 18
		codeMechanismUnavailable = 334
	)
	login, ok := errors.AsType[*auth.Error](err)
	if !ok {
		return false
	}
	reply, ok := errors.AsType[driver.Error](login)
	return ok && (reply.Code == codeAuthenticationFailed || reply.Code == codeMechanismUnavailable)
}
