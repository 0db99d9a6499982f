package postgres

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/meshnode/meshnode/entity/store/internal/password"
)

// loadConfig parses the URL, and reads the files that it names. It remembers the settings of a connection in connConfig.
func (s *Store) loadConfig() (*pgxpool.Config, error) {
	config, err := parseURL(s.cfg.URL)
	if err != nil {
		return nil, err
	}
	applyDefaults(config, s.cfg)
	config.BeforeConnect = s.beforeConnect
	config.ConnConfig.ValidateConnect = s.requirePrimary
	config.ConnConfig.OnNotice = onNotice
	if previous := s.connConfig.Load(); previous != nil { // pgx takes a missing passfile for an empty password.
		config.ConnConfig.Password = cmp.Or(config.ConnConfig.Password, previous.Password)
	}
	s.connConfig.Store(config.ConnConfig.Copy())
	return config, nil
}

// reloadCredentials gives a new connection the current passwords and certificates from all files. It replaces all of cc,
// because pgx keeps the client certificate in an unexported field.
func (s *Store) reloadCredentials(cc *pgx.ConnConfig) {
	if _, err := s.loadConfig(); err != nil {
		s.log.Error().Err(err).Msg("a file in the database's URL is invalid; keeping the previous contents")
	}
	*cc = *s.connConfig.Load().Copy()
	if s.passwords != nil {
		cc.Password = s.passwords.Get()
	}
}

// acquire returns a connection of the pool. During a rotation, it tries both passwords.
func (s *Store) acquire(ctx context.Context) (conn *pgxpool.Conn, err error) {
	for range password.MaxLogins {
		conn, err = s.pool.Acquire(ctx)
		failed, ok := errors.AsType[*pgconn.ConnectError](err)
		if !ok || !isUnauthenticated(err) || !s.passwords.Reject(failed.Config.Password) {
			break
		}
	}
	return conn, err
}

func isUnauthenticated(err error) bool {
	const (
		classAuthorization = "28"
		codeProtocol       = "08P01" // PgBouncer uses it for all its errors.
	)
	isPoolerRejection := hasCode(err, codeProtocol) && strings.Contains(err.Error(), "authentication failed")
	return hasCode(err, classAuthorization) || isPoolerRejection || isCertificateAlert(err)
}

// isCertificateAlert reports whether the server has rejected the client's certificate in the TLS handshake.
func isCertificateAlert(err error) bool {
	// RFC 8446, section 6: a bad, unsupported, revoked, expired or unknown certificate, an unknown CA, and a missing certificate.
	alerts := []tls.AlertError{42, 43, 44, 45, 46, 48, 116}
	op, ok := errors.AsType[*net.OpError](err)
	// Outside QUIC, crypto/tls returns an alert as an unexported type that has only the same text.
	return ok && op.Op == "remote error" && slices.ContainsFunc(alerts, func(a tls.AlertError) bool { return a.Error() == op.Err.Error() })
}
