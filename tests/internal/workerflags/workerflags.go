//go:build process && linux

// Package workerflags gives the tests' programs those flags of meshnode run that package fixture passes to every node.
package workerflags

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/entity/store/mongodb"
	"github.com/meshnode/meshnode/entity/store/postgres"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

// Flags are the parsed flags.
type Flags struct {
	Node    node.Config
	Store   string // "builtin", a URL, or empty
	DataDir string
}

// Add adds the flags to a set. The node logs to standard error.
func Add(set *flag.FlagSet) *Flags {
	f := new(Flags)
	cfg := &f.Node
	cfg.Logger = zerolog.New(os.Stderr).With().Timestamp().Logger()
	cfg.Limits.Damping = -1 // The tests restart nodes repeatedly.
	set.StringVar(&cfg.Name, "name", "", "name of the node")
	set.StringVar(&cfg.Bind, "bind", "", "ip:port")
	set.BoolVar(&cfg.Join.Bootstrap, "bootstrap", false, "start a new cluster")
	set.Func("join", "addresses of members, separated by commas", func(seeds string) error {
		cfg.Seeds = strings.Split(seeds, ",")
		return nil
	})
	set.TextVar(&cfg.Profile, "profile", membership.LAN, "profile of failure detection")
	set.DurationVar(&cfg.Limits.DrainTimeout, "drain-timeout", 0, "how long a leave may take; 0: the default")
	set.DurationVar(&cfg.Limits.ProbeTimeout, "probe-timeout", 0, "how long an owner may be unresponsive; 0: the default")
	set.StringVar(&f.Store, "store", "", "builtin, or the URL of PostgreSQL or MongoDB")
	set.StringVar(&f.DataDir, "data-dir", "", "directory of the built-in store")
	return f
}

// replaceAfter is shorter than the tests' longer faults, so that the voters change during them.
const replaceAfter = 3 * time.Second

// Store is a store that its user must close.
type Store interface {
	store.Store
	Close()
}

// OpenStore opens the store that --store names. PostgreSQL's password is in PGPASSWORD. Without a dataDir, the node
// holds no copy of the built-in store.
func OpenStore(ctx context.Context, n *node.Node, url, dataDir string) (Store, error) {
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
