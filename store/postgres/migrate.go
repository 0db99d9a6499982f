package postgres

import (
	"context"
	"embed"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

//go:embed *.sql
var sqlFiles embed.FS

// migrations lists the files that each schema version adds. Any change to the tables or routines
// of a release needs a new element.
var migrations = [...][]string{
	{"tables.sql", "reads.sql", "writes.sql"},
}

const schemaVersion = len(migrations)

// migrationScript is one transaction in one message, so a client that stalls holds no lock. Its
// arguments are the schema version, the steps and the quoted schema name.
const migrationScript = `
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
DO $script$
DECLARE
  installed bigint;
BEGIN
  IF to_regnamespace('%[3]s') IS NULL THEN -- IF NOT EXISTS would need a privilege on the database
    CREATE SCHEMA %[3]s;
  END IF;
  IF to_regclass('%[3]s.migrations') IS NULL THEN
    CREATE TABLE %[3]s.migrations (version bigint PRIMARY KEY);
  END IF;
  LOCK TABLE %[3]s.migrations IN EXCLUSIVE MODE;
  SELECT coalesce(max(version), 0) INTO installed FROM %[3]s.migrations;
  IF installed > %[1]d THEN
    RAISE 'found version %%, but this release supports %[1]d', installed USING ERRCODE = 'MN002';
  END IF;
  %[2]s
END $script$`

// migrate brings the schema to schemaVersion. Nodes that do so at once wait for each other's table
// lock. Before that table exists, all but one fail to create it, and try again.
func (s *Store) migrate(ctx context.Context) error {
	var steps strings.Builder
	for i, files := range migrations {
		fmt.Fprintf(&steps, "IF installed <= %d THEN\n", i)
		for _, name := range files {
			sql, _ := sqlFiles.ReadFile(name) // embedded
			fmt.Fprintf(&steps, "EXECUTE $file$%s$file$;\n", strings.ReplaceAll(string(sql), "meshnode.", s.schema+"."))
		}
		fmt.Fprintf(&steps, "INSERT INTO %s.migrations VALUES (%d);\nEND IF;\n", s.schema, i+1)
	}
	script := fmt.Sprintf(migrationScript, schemaVersion, steps.String(), s.schema)
	const duplicateSchema, duplicateTable, duplicateType = "42P06", "42P07", "42710"
	return s.retry(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.PgConn().Exec(ctx, script).Close()
	}, codeUnique, codeDeadlock, duplicateSchema, duplicateTable, duplicateType)
}
