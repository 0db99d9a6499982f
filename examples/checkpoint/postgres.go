package checkpoint

import (
	"context"
	"database/sql"
	"encoding/json"
)

// Schema creates the table that Postgres needs.
const Schema = `CREATE TABLE checkpoints (part integer PRIMARY KEY, version bigint NOT NULL, data bytea NOT NULL)`

// Postgres is a Store in PostgreSQL, with any driver. A node saves its partitions concurrently, so limit the connections of DB.
type Postgres struct{ DB *sql.DB }

// Load implements Store.
func (p Postgres) Load(ctx context.Context, known map[uint32]uint64) ([]Checkpoint, error) {
	versions, _ := json.Marshal(known) // Numbers never fail. Drivers differ in how they take arrays.
	rows, err := p.DB.QueryContext(ctx, `
		SELECT part, version, data FROM checkpoints
		JOIN jsonb_each_text($1::text::jsonb) AS known ON part = known.key::integer
		WHERE version > known.value::bigint`, string(versions))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var later []Checkpoint
	for rows.Next() {
		var c Checkpoint
		if err := rows.Scan(&c.Partition, &c.Version, &c.Data); err != nil {
			return nil, err
		}
		later = append(later, c)
	}
	return later, rows.Err()
}

// Save implements Store.
func (p Postgres) Save(ctx context.Context, c Checkpoint) error {
	result, err := p.DB.ExecContext(ctx, `
		INSERT INTO checkpoints (part, version, data) VALUES ($1, $2, $3)
		ON CONFLICT (part) DO UPDATE SET version = excluded.version, data = excluded.data
		WHERE checkpoints.version < excluded.version`, c.Partition, c.Version, c.Data)
	if err != nil {
		return err
	}
	stored, err := result.RowsAffected()
	if err == nil && stored == 0 {
		return ErrConflict
	}
	return err
}
