// Package workerstore opens the store of a process in the process tests.
package workerstore

import (
	"context"
	"strings"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/builtin"
	"github.com/meshnode/meshnode/store/mongodb"
	"github.com/meshnode/meshnode/store/postgres"
)

// replaceAfter is shorter than the tests' longer faults, so that the voters change during them.
const replaceAfter = 3 * time.Second

// Store is a store that its user must close.
type Store interface {
	store.Store
	Close()
}

// Open opens MongoDB or PostgreSQL if location is a URL, the latter with the password in PGPASSWORD.
// Otherwise it opens the built-in store of n with location as the directory, which may be empty.
func Open(ctx context.Context, n *node.Node, location string) (Store, error) {
	if strings.HasPrefix(location, "postgres") {
		return postgres.Open(ctx, postgres.Config{URL: location, Logger: n.Logger()})
	}
	if strings.HasPrefix(location, "mongodb") {
		return mongodb.Open(ctx, mongodb.Config{URL: location, Logger: n.Logger()})
	}
	return builtin.Open(n, builtin.Config{Dir: location, ReplaceAfter: replaceAfter})
}
