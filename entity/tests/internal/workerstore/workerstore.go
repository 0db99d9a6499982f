//go:build process && linux

// Package workerstore opens the store of a node that a test, or one of the tests' programs, embeds.
package workerstore

import (
	"context"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/entity/store/mongodb"
	"github.com/meshnode/meshnode/entity/store/postgres"
	"github.com/meshnode/meshnode/node"
)

// replaceAfter is shorter than the tests' longer faults, so that the voters change during them.
const replaceAfter = 3 * time.Second

// Store is a store that its user must close.
type Store interface {
	store.Store
	Close()
}

// Open opens the store that --store names. PostgreSQL's password is in PGPASSWORD. Without a dataDir, the node
// holds no copy of the built-in store.
func Open(ctx context.Context, n *node.Node, url, dataDir string) (Store, error) {
	switch {
	case strings.HasPrefix(url, "postgres"):
		return postgres.Open(ctx, postgres.Config{URL: url, Logger: n.Logger()})
	case strings.HasPrefix(url, "mongodb"):
		return mongodb.Open(ctx, mongodb.Config{URL: url, Logger: n.Logger()})
	case dataDir == "":
		return builtin.Open(n, builtin.Config{})
	}
	return builtin.Open(n, builtin.Config{Dir: filepath.Join(dataDir, "store"), ReplaceAfter: replaceAfter})
}
