package runcmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/postgres"
)

// storeFlags select the node's store. url may contain a password, so no message quotes it.
type storeFlags struct {
	url, passwordFile, schema string
	retention                 time.Duration
}

func (f *storeFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.url, "store", "", "keep durable calls in the database at this postgres:// `url`; \"memory\" keeps them in this process, to try them on one node")
	flags.StringVar(&f.passwordFile, "store-password-file", "", "read the database password from this `file`; otherwise it comes from the URL or PGPASSWORD")
	flags.StringVar(&f.schema, "store-schema", "", "PostgreSQL `schema` of the tables; defaults to meshnode, or meshnode_NAME with --cluster NAME")
	cli.Flag(cmd, &f.retention, "store-retention", "", "24h", "keep the id and the reply of a delivered call for this `duration`", func(text string) (time.Duration, error) {
		d, err := time.ParseDuration(text)
		if err != nil || d < time.Minute {
			return 0, errors.New("want a duration of at least 1m, such as 24h")
		}
		return d, nil
	})
}

// open attaches the store to n, without connecting to it. Call closeStore after n has stopped.
func (f *storeFlags) open(ctx context.Context, n *node.Node, cluster string) (closeStore func(), err error) {
	log := n.Logger()
	var s store.Store
	switch {
	case (f.url == "" || f.url == "memory") && (f.passwordFile != "" || f.schema != ""):
		return nil, cli.Usagef("--store-password-file and --store-schema require --store postgres://...")
	case f.url == "":
		return func() {}, nil
	case f.url == "memory":
		log.Warn().Msg("the store is in memory: it is lost when this node exits, and no other node may have a store")
		s, closeStore = store.NewMemory(), func() {}
	default:
		cfg := postgres.Config{URL: f.url, Schema: f.schema, Logger: log}
		if cfg.Schema == "" {
			cfg.Schema = defaultSchema(cluster)
		}
		if cfg.Password, err = f.password(); err != nil {
			return nil, err
		}
		db, err := postgres.Open(ctx, cfg)
		if err != nil {
			return nil, cli.Usagef("--store: %w", err)
		}
		log.Info().Str("schema", cfg.Schema).Msg("using the store in PostgreSQL")
		s, closeStore = db, db.Close
	}
	entity.NewHost(n, entity.WithStore(s), entity.Retention(f.retention))
	return closeStore, nil
}

func (f *storeFlags) password() (string, error) {
	if f.passwordFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(f.passwordFile)
	if err != nil {
		return "", fmt.Errorf("--store-password-file: %w", err)
	}
	password := strings.TrimRight(string(text), "\r\n")
	if password == "" {
		return "", cli.Usagef("--store-password-file: %s is empty", f.passwordFile)
	}
	return password, nil
}

var schemaSuffix = regexp.MustCompile(`^[a-z0-9_-]{1,54}$`)

// defaultSchema returns a valid schema name that differs for each cluster name. It must not change,
// because it locates the data.
func defaultSchema(cluster string) string {
	switch {
	case cluster == node.DefaultCluster:
		return "meshnode"
	case schemaSuffix.MatchString(cluster):
		return "meshnode_" + cluster
	}
	sum := sha256.Sum256([]byte(cluster))
	return fmt.Sprintf("meshnode-%x", sum[:8])
}
