package postgres

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// reloadCredentials gives a new connection the current passwords and certificates from all files. While one of the
// URL's files is invalid, the connection gets those from the start.
func (s *Store) reloadCredentials(cc *pgx.ConnConfig) {
	if current, err := parseURL(s.cfg.URL); err == nil {
		cc.Password = cmp.Or(s.cfg.Password, current.ConnConfig.Password, cc.Password)
		cc.TLSConfig = current.ConnConfig.TLSConfig
		cc.Fallbacks = current.ConnConfig.Fallbacks
	}
	if s.passwords != nil {
		cc.Password = s.passwords.Get()
	}
}

// acquire returns a connection of the pool. During a rotation, it tries both passwords.
func (s *Store) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	conn, err := s.pool.Acquire(ctx)
	if failed, ok := errors.AsType[*pgconn.ConnectError](err); ok && isUnauthenticated(err) && s.passwords.Reject(failed.Config.Password) {
		return s.pool.Acquire(ctx)
	}
	return conn, err
}

func isUnauthenticated(err error) bool {
	const (
		classAuthorization = "28"
		codeProtocol       = "08P01" // PgBouncer uses it for all its errors.
	)
	return hasCode(err, classAuthorization) || hasCode(err, codeProtocol) && strings.Contains(err.Error(), "authentication failed")
}
