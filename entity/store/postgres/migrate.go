package postgres

import (
	"cmp"
	"context"
	"embed"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

//go:embed migrations routines
var sqlFiles embed.FS

// A new store and that of any earlier release reach schemaVersion through the same files in migrations/.
//
// Each cluster version has a schema version. The first node that supports it runs its file, if there is
// one, and installs all of routines/ again. That may only add, because the previous release keeps running. Finalize then
// raises migrations.oldest_client, by which each routine refuses that release.
const (
	// versionOffset is the schema version of release 0.3, the last without a cluster version.
	versionOffset = 4
	schemaVersion = versionOffset + clusterversion.Newest
)

// migrationScript is one transaction in one message, so a client that stalls holds no lock, and a crash changes
// nothing. Its arguments are the schema version, the steps, the quoted schema name, and whether to create the store.
const migrationScript = `
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL statement_timeout = 0;
DO $script$
DECLARE
  installed bigint;
BEGIN
  IF NOT %[4]t AND to_regclass('%[3]s.migrations') IS NULL THEN
    RAISE 'in the schema %[3]s of the database %%', current_database() USING ERRCODE = 'MN004';
  END IF;
  IF to_regnamespace('%[3]s') IS NULL THEN -- IF NOT EXISTS would need a privilege on the database
    CREATE SCHEMA %[3]s;
  END IF;
  IF to_regclass('%[3]s.migrations') IS NULL THEN
    CREATE TABLE %[3]s.migrations (version bigint PRIMARY KEY);
  END IF;
  LOCK TABLE %[3]s.migrations IN EXCLUSIVE MODE;
  SELECT coalesce(max(version), 0) INTO installed FROM %[3]s.migrations;
  IF installed > %[1]d THEN -- only a routine that this release needs and that is gone leads here
    RAISE 'found version %%, but this release supports %[1]d', installed USING ERRCODE = 'MN002';
  END IF;
  %[2]s
END $script$`

// Init creates the store unless it exists. Call it once in the life of a cluster, and not at every start:
// a mistyped schema would then be an empty store instead of an error.
func (s *Store) Init(ctx context.Context) error { return s.InitWith(ctx, clusterversion.Newest) }

// InitWith is Init for a store that has a cluster version, and empty entities from its first instant. It is unstable: only
// a node needs it.
func (s *Store) InitWith(ctx context.Context, version int, first ...store.EntityID) error {
	const insert = "INSERT INTO %s.entities (version, schema, kind, key, state) VALUES (1, 0, decode('%x', 'hex'), decode('%x', 'hex'), '');"
	steps := []string{s.raiseStatement(version)}
	for _, id := range first {
		steps = append(steps, fmt.Sprintf(insert, s.schema, id.Kind, id.Key))
	}
	return classify(s.migrate(ctx, true, "IF installed = 0 THEN "+strings.Join(steps, " ")+" END IF;"))
}

func (s *Store) raiseStatement(version int) string {
	return fmt.Sprintf("UPDATE %s.migrations SET oldest_client = greatest(oldest_client, %d);", s.schema, versionOffset+version)
}

// Finalize implements store.Store. It fails while an export runs.
func (s *Store) Finalize(ctx context.Context, version int) error {
	if err := cmp.Or(clusterversion.Check(version, clusterversion.Newest), s.Ping(ctx)); err != nil {
		return err
	}
	// The lock waits for the calls that have passed their check. Its timeout spares those that queue behind it.
	const codeLockTimeout = "55P03"
	script := fmt.Sprintf("SET LOCAL lock_timeout = '1s'; LOCK TABLE %s.migrations; %s", s.schema, s.raiseStatement(version))
	err := s.retry(ctx, func(ctx context.Context, conn *pgx.Conn) error { return conn.PgConn().Exec(ctx, script).Close() })
	if hasCode(err, codeLockTimeout) {
		return fmt.Errorf("%w: a backup or another long transaction is running", store.ErrUnavailable)
	}
	return classify(err)
}

// checkName fails if the routines were installed under another name of the schema. They refer to their tables by that
// name, so they would fail, or use the tables of a store that has the name now.
func (s *Store) checkName(ctx context.Context) error {
	const installedName = `
		SELECT coalesce(max(substring(prosrc FROM '("[a-z0-9_-]+")[.]')), '')
		FROM pg_proc WHERE proname = 'begin_call' AND pronamespace = to_regnamespace($1)`
	var name string
	err := s.retry(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, installedName, pgx.QueryExecModeExec, s.schema).Scan(&name)
	})
	if err != nil || name == "" || name == s.schema {
		return classify(err)
	}
	return fmt.Errorf("%w: %w from %s to %s; rename it back; to move the store, restore a backup into a new schema",
		store.ErrIncompatible, ErrRenamedSchema, name, s.schema)
}

// upgrade migrates an existing store. Only the migrations up to versionOffset index its data, so only they outlive ctx.
// Any other ends with ctx, so that the next call can try another server if this one has gone silent.
func (s *Store) upgrade(ctx context.Context) error {
	var isSlow bool
	query := fmt.Sprintf("SELECT coalesce(max(version) < %d, false) FROM %s.migrations", versionOffset, s.schema)
	err := s.retry(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&isSlow)
	})
	switch {
	case err != nil && !hasCode(err, codeNoTable, codeNoSchema): // migrate explains those two.
		return err
	case isSlow:
		return s.migration.Await(ctx, func() error { return s.migrate(s.closed, false, "") })
	}
	return s.migrate(ctx, false, "")
}

// migrate brings the schema to schemaVersion, and creates it if create is set. Nodes that do so at once wait for each
// other's lock on the table migrations. Before that table exists, all but one fail to create it, and try again.
// lastStep is PL/pgSQL for the same transaction.
func (s *Store) migrate(ctx context.Context, create bool, lastStep string) error {
	const (
		codeDuplicateSchema = "42P06"
		codeDuplicateTable  = "42P07"
		codeDuplicateType   = "42710"
	)
	script := fmt.Sprintf(migrationScript, schemaVersion, s.migrationSteps()+lastStep, s.schema, create)
	run := func(ctx context.Context, conn *pgx.Conn) error { return conn.PgConn().Exec(ctx, script).Close() }
	return s.retry(ctx, run, codeUnique, codeDeadlock, codeDuplicateSchema, codeDuplicateTable, codeDuplicateType)
}

// migrationSteps returns the PL/pgSQL that runs each migration after the version in the variable installed.
func (s *Store) migrationSteps() string {
	var steps strings.Builder
	execute := func(name string) {
		sql, err := sqlFiles.ReadFile(name)
		if err != nil { // This version needs no such step.
			return
		}
		qualified := strings.ReplaceAll(string(sql), "meshnode.", s.schema+".")
		fmt.Fprintf(&steps, "EXECUTE $file$%s$file$;\n", qualified)
	}

	for version := 1; version <= schemaVersion; version++ {
		fmt.Fprintf(&steps, "IF installed < %d THEN\n", version)
		steps.WriteString("IF installed > 0 THEN\n") // Otherwise anything with one of those names is the user's.
		execute(fmt.Sprintf("migrations/%d.drop.sql", version))
		steps.WriteString("END IF;\n")
		execute(fmt.Sprintf("migrations/%d.sql", version))
		if version == schemaVersion {
			fmt.Fprintf(&steps, "INSERT INTO %s.migrations SELECT %d, greatest(max(oldest_client), %d) FROM %[1]s.migrations;\n",
				s.schema, version, versionOffset+clusterversion.Oldest)
			routines, _ := sqlFiles.ReadDir("routines")
			for _, file := range routines {
				execute("routines/" + file.Name())
			}
		}
		steps.WriteString("END IF;\n")
	}
	return steps.String()
}
