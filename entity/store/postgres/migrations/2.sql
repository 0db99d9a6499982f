-- Migration 2: the id of the store, its clock, and the count of blocked messages.

-- The oldest schema version whose release can still use the tables.
ALTER TABLE meshnode.migrations ADD COLUMN oldest_client bigint NOT NULL DEFAULT 1;

-- One row. Store time is the server's time plus the correction. The nodes compare it with their monotonic
-- clocks, and confirm it about twice a second; see clock.go.
CREATE TABLE meshnode.store (
  id         bigint PRIMARY KEY,
  correction bigint NOT NULL,
  confirmed  bigint NOT NULL, -- the store time at which a node last confirmed it
  resumed    boolean NOT NULL -- see store.Info
) WITH (fillfactor = 10, vacuum_truncate = off);
INSERT INTO meshnode.store
SELECT ('x' || md5(gen_random_uuid()::text))::bit(63)::bigint, greatest(now, h.expires) - now, greatest(now, h.expires), false
FROM (SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint) t(now), meshnode.prune_horizon h;

CREATE INDEX messages_blocked ON meshnode.messages (seq) WHERE blocked;
