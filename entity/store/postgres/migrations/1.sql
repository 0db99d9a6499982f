-- Migration 1: the tables. The store replaces the qualifier "meshnode" with Config.Schema.
-- Strings are bytea because they may contain any bytes. Times are Unix microseconds.

-- The free space in each page lets a Put be a HOT update, which touches no index.
CREATE TABLE meshnode.entities (
  version bigint NOT NULL,
  schema  bigint NOT NULL,
  kind    bytea NOT NULL,
  key     bytea NOT NULL,
  state   bytea NOT NULL,
  PRIMARY KEY (kind, key)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.05);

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
  id           bytea PRIMARY KEY,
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
  class        integer GENERATED ALWAYS AS (CASE WHEN timer <> '' THEN 1 WHEN ordered AND status = 1 THEN 2 ELSE 3 END) STORED
) WITH (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_cost_limit = 2000, vacuum_truncate = off);
CREATE INDEX messages_ready ON meshnode.messages (ready, seq) WHERE ready IS NOT NULL;
CREATE INDEX messages_target ON meshnode.messages (kind, key, class, seq);
CREATE INDEX messages_status ON meshnode.messages (status, seq);
CREATE INDEX messages_expires ON meshnode.messages (expires) WHERE expires IS NOT NULL;

-- A transaction locks a name by inserting it, and deletes it before it commits. This locks what has
-- no row: a new entity, a new message id, the set of messages of a target.
CREATE UNLOGGED TABLE meshnode.locks (name bytea PRIMARY KEY)
  WITH (autovacuum_vacuum_cost_limit = 2000, vacuum_truncate = off);

-- One row: the highest version of any deleted entity.
CREATE TABLE meshnode.version_floor (version bigint PRIMARY KEY);
INSERT INTO meshnode.version_floor VALUES (0);

-- One row: the latest expiry of any pruned result. The store's clock is never earlier.
CREATE TABLE meshnode.prune_horizon (expires bigint PRIMARY KEY);
INSERT INTO meshnode.prune_horizon VALUES (0);
