-- Migration 3: rows, indexes, the result log, and locks that leave no dead tuples. It rewrites no table, but blocks all access
-- while it indexes the entities and the messages.
--
-- While an old snapshot is open, an index keeps every version of a record. So the key of a record that changes often
-- ends with a column that grows, and a lookup takes the first match in descending order. The key is unique without that
-- column too, because of the locks that commit_batch takes.

-- A transaction locks a name by locking the row of its hash. This locks what has no row of its own: a new entity, a message
-- id, the set of messages of a target. Advisory locks would overflow the server's lock table.
DROP TABLE meshnode.locks;
CREATE UNLOGGED TABLE meshnode.locks (slot bigint PRIMARY KEY);

CREATE SEQUENCE meshnode.incarnations;
ALTER TABLE meshnode.entities
  ADD writes       bigint NOT NULL DEFAULT 0, -- counts up from the first version
  ADD epoch        bigint NOT NULL DEFAULT 0, -- writes / 128, so that the other updates are HOT
  ADD incarnation  bigint,                    -- identifies its rows; null before the first
  ADD lifetime     bigint NOT NULL DEFAULT 0, -- no result of a receipt expires later than this after its commit
  ADD meta         bytea NOT NULL DEFAULT '',
  ADD index_names  bytea[],
  ADD index_values bytea[],
  ADD receipts     bytea NOT NULL DEFAULT '', -- see results.sql; last, because the WAL omits an unchanged suffix
  DROP CONSTRAINT entities_pkey,
  ADD PRIMARY KEY (kind, key, epoch),
  SET (toast_tuple_target = 3600); -- the default, and room for the receipts
ALTER TABLE meshnode.entities ALTER receipts SET STORAGE MAIN;
-- Both columns are expressions, so that no query can use both this index and the primary key.
CREATE INDEX entities_coverage ON meshnode.entities (array_prepend(kind, index_names), (key || ''::bytea));

ALTER TABLE meshnode.messages DROP CONSTRAINT messages_pkey, ADD PRIMARY KEY (id, created);
ALTER TABLE meshnode.store DROP CONSTRAINT store_pkey, ADD PRIMARY KEY (confirmed), RESET (fillfactor);

CREATE TABLE meshnode.rows (
  incarnation bigint NOT NULL,
  key         bytea NOT NULL,
  value       bytea NOT NULL,
  PRIMARY KEY (incarnation, key)
) WITH (fillfactor = 90, autovacuum_vacuum_scale_factor = 0.05, vacuum_truncate = off);

-- The ranges of rows that prune has yet to delete. It advances low as it goes.
CREATE TABLE meshnode.garbage (
  incarnation bigint NOT NULL,
  id          bigint GENERATED ALWAYS AS IDENTITY,
  low         bytea NOT NULL,
  high        bytea NOT NULL,
  PRIMARY KEY (incarnation, id)
) WITH (vacuum_truncate = off);

-- The entries with a value that is not empty.
CREATE TABLE meshnode.index_entries (
  created bigint NOT NULL,
  kind    bytea NOT NULL,
  name    bytea NOT NULL,
  value   bytea NOT NULL,
  key     bytea NOT NULL,
  PRIMARY KEY (kind, name, value, key, created)
) WITH (autovacuum_vacuum_scale_factor = 0.02, vacuum_truncate = off);

-- See results.sql.
CREATE TYPE meshnode.logged_result AS (expires bigint, kind bytea, key bytea, call bytea, value bytea);
CREATE TABLE meshnode.result_log (
  created bigint NOT NULL,
  id      bigint GENERATED ALWAYS AS IDENTITY,
  expires bigint NOT NULL, -- the latest of its results
  results meshnode.logged_result[] NOT NULL,
  PRIMARY KEY (created, id)
) WITH (toast_tuple_target = 8160, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_limit = 2000, vacuum_truncate = off);
ALTER TABLE meshnode.result_log ALTER results SET STORAGE EXTERNAL;
CREATE INDEX result_log_expires ON meshnode.result_log (expires);

-- The default compression, pglz, would take most of the time of a large commit.
DO $$
DECLARE
  target text;
BEGIN
  FOREACH target IN ARRAY ARRAY['entities ALTER state', 'rows ALTER value', 'results ALTER value', 'messages ALTER body', 'messages ALTER reply'] LOOP
    EXECUTE 'ALTER TABLE meshnode.' || target || (
      SELECT CASE WHEN 'lz4' = ANY (enumvals) THEN ' SET COMPRESSION lz4' ELSE ' SET STORAGE EXTERNAL' END
      FROM pg_settings WHERE name = 'default_toast_compression');
  END LOOP;
END $$;

-- The arguments of commit_batch, as batch.add encodes them. txn, change and ref are positions in the lists of transactions,
-- changes and message_refs, from 1. start and size select a part of the payload.
CREATE TYPE meshnode.name_lock AS (
  txn integer, slot integer,
  message bytea); -- unless it is empty, the lock is needed only if this message is ordered or a timer
CREATE TYPE meshnode.change AS (
  txn integer, op integer, start integer, size integer, version bigint,
  min_version bigint, -- greater than the versions of all entities that the transaction writes
  schema bigint, lock boolean, has_rows boolean, kind bytea, key bytea, meta bytea, index_names bytea[], index_values bytea[],
  expires bigint, hash1 bytea, hash2 bytea, hash3 bytea); -- of its results, if they are small enough for the log
CREATE TYPE meshnode.result AS (txn integer, change integer, expires bigint, hash bytea, kind bytea, key bytea, call bytea, value bytea);
CREATE TYPE meshnode.row_write AS (txn integer, change integer, start integer, size integer, key bytea);
CREATE TYPE meshnode.row_range AS (txn integer, change integer, low bytea, high bytea);
CREATE TYPE meshnode.message_ref AS (
  txn integer, status integer, seq bigint, -- the status is 0 unless an Update expects them
  remove boolean, id bytea, kind bytea, key bytea);
CREATE TYPE meshnode.message_update AS (
  txn integer, ref integer, old integer, new integer, delay bigint, crashes bigint, code bigint,
  claimed boolean, id bytea, error bytea, reply bytea);
CREATE TYPE meshnode.new_message AS (
  txn integer, ref integer, start integer, size integer, due bigint, delay bigint, ordered boolean, id bytea, kind bytea, key bytea,
  method bytea, timer bytea, header bytea);

-- The argument of commit_puts.
CREATE TYPE meshnode.put AS (
  version bigint, schema bigint, kind bytea, key bytea, state bytea, meta bytea, index_names bytea[], index_values bytea[],
  expires bigint, hash1 bytea, hash2 bytea, hash3 bytea);

-- The argument of load. id is that of a call or a message.
CREATE TYPE meshnode.read AS (
  type integer, known bigint, max_rows bigint, backward boolean, kind bytea, key bytea, id bytea, hash bytea, low bytea, high bytea);
