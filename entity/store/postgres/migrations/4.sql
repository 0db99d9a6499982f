-- Version 4, which is that of release 0.3, and the oldest that this release opens: all tables and types.
--
-- The store replaces the qualifier "meshnode" with Config.Schema.
-- Strings are bytea because they may contain any bytes. Times are Unix microseconds.
--
-- While an old snapshot is open, an index keeps every version of a record. So the key of a record that changes often
-- ends with a column that grows, and a lookup takes the first match in descending order. The key is unique without that
-- column too, because of the locks that commit_batch takes.

-- The oldest schema version whose release can still use the tables.
ALTER TABLE meshnode.migrations ADD COLUMN oldest_client bigint NOT NULL DEFAULT 1;

CREATE SEQUENCE meshnode.incarnations;

-- The free space in each page lets a Put be a HOT update, which touches no index.
CREATE TABLE meshnode.entities (
  version      bigint NOT NULL,
  schema       bigint NOT NULL,
  kind         bytea NOT NULL,
  key          bytea NOT NULL,
  state        bytea NOT NULL,
  writes       bigint NOT NULL DEFAULT 0, -- counts up from the first version
  epoch        bigint NOT NULL DEFAULT 0, -- writes / 128, so that the other updates are HOT
  incarnation  bigint,                    -- identifies its rows; null before the first
  lifetime     bigint NOT NULL DEFAULT 0, -- no result of a receipt expires later than this after its commit
  meta         bytea NOT NULL DEFAULT '',
  index_names  bytea[],
  index_values bytea[],
  receipts     bytea NOT NULL DEFAULT '', -- see results.sql; last, because the WAL omits an unchanged suffix
  PRIMARY KEY (kind, key, epoch)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.05, toast_tuple_target = 3600); -- the default, and room for the receipts
ALTER TABLE meshnode.entities ALTER receipts SET STORAGE MAIN;
-- Both columns are expressions, so that no query can use both this index and the primary key.
CREATE INDEX entities_coverage ON meshnode.entities (array_prepend(kind, index_names), (key || ''::bytea));

-- Generated call ids sort by expiry, so with the id first, inserts and deletes touch few pages.
CREATE TABLE meshnode.results (
  expires bigint NOT NULL,
  call    bytea NOT NULL,
  kind    bytea NOT NULL,
  key     bytea NOT NULL,
  value   bytea NOT NULL,
  PRIMARY KEY (call, kind, key)
) WITH (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_limit = 2000, vacuum_truncate = off);
CREATE INDEX results_expires ON meshnode.results (expires);

CREATE SEQUENCE meshnode.message_seq;

-- decodeMessage depends on the order of the columns. The generated ones let each query name only
-- the columns of one index, so that its plan does not depend on statistics.
CREATE TABLE meshnode.messages (
  seq          bigint NOT NULL,
  created      bigint NOT NULL,
  due          bigint NOT NULL,
  next_attempt bigint NOT NULL,
  attempts     bigint NOT NULL DEFAULT 0,
  crashes      bigint NOT NULL DEFAULT 0,
  code         bigint NOT NULL DEFAULT 0,
  status       bigint NOT NULL DEFAULT 1, -- 1 pending, 2 done, 3 dead
  ordered      boolean NOT NULL,
  blocked      boolean NOT NULL,
  claimed      boolean NOT NULL DEFAULT false,
  id           bytea NOT NULL,
  kind         bytea NOT NULL,
  key          bytea NOT NULL,
  method       bytea NOT NULL,
  timer        bytea NOT NULL,
  error        bytea NOT NULL DEFAULT '',
  header       bytea NOT NULL,
  body         bytea NOT NULL,
  reply        bytea NOT NULL DEFAULT '',
  expires      bigint, -- set only if done
  ready        bigint GENERATED ALWAYS AS (CASE WHEN status = 1 AND NOT blocked THEN next_attempt END) STORED,
  -- 1 a timer, 2 pending and ordered, 3 any other
  class        integer GENERATED ALWAYS AS (CASE WHEN timer <> '' THEN 1 WHEN ordered AND status = 1 THEN 2 ELSE 3 END) STORED,
  PRIMARY KEY (id, created)
) WITH (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_cost_limit = 2000, vacuum_truncate = off);
CREATE INDEX messages_ready ON meshnode.messages (kind, ready, seq) WHERE ready IS NOT NULL;
CREATE INDEX messages_blocked ON meshnode.messages (seq) WHERE blocked;
CREATE INDEX messages_target ON meshnode.messages (kind, key, class, seq);
CREATE INDEX messages_status ON meshnode.messages (status, seq);
CREATE INDEX messages_expires ON meshnode.messages (expires) WHERE expires IS NOT NULL;

-- A transaction locks a name by locking the row of its hash. This locks what has no row of its own: a new entity, a message
-- id, the set of messages of a target. Advisory locks would overflow the server's lock table.
CREATE UNLOGGED TABLE meshnode.locks (slot bigint PRIMARY KEY);

-- One row: the highest version of any deleted entity.
CREATE TABLE meshnode.version_floor (version bigint PRIMARY KEY);
INSERT INTO meshnode.version_floor VALUES (0);

-- One row: the latest expiry of any pruned result. The store's clock is never earlier.
CREATE TABLE meshnode.prune_horizon (expires bigint PRIMARY KEY);
INSERT INTO meshnode.prune_horizon VALUES (0);

-- One row. Store time is the server's time plus the correction. The nodes compare it with their monotonic
-- clocks, and confirm it about twice a second; see clock.go.
CREATE TABLE meshnode.store (
  id         bigint NOT NULL,
  correction bigint NOT NULL,
  confirmed  bigint PRIMARY KEY, -- the store time at which a node last confirmed it
  resumed    boolean NOT NULL -- see store.Info
) WITH (vacuum_truncate = off);
INSERT INTO meshnode.store
SELECT ('x' || md5(gen_random_uuid()::text))::bit(63)::bigint, 0, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, false;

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
