-- The writes. They are procedures that commit before they return, so that no lock is held while the
-- server waits for the client to send the rest of its request or to read the reply. They need a new
-- snapshot after each lock, so they switch to READ COMMITTED.
--
-- No statement joins a table, because a plan made for an empty table may scan all of it. A lookup
-- is a subquery that the planner cannot flatten.

-- Returns the id of the target's pending ordered message with the lowest seq. Without the setting,
-- the plan may sort all of them.
CREATE OR REPLACE FUNCTION meshnode.first_ordered(of_kind bytea, of_key bytea) RETURNS bytea
LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
  RETURN (SELECT id FROM meshnode.messages WHERE kind = of_kind AND key = of_key AND class = 2 ORDER BY seq LIMIT 1);
END $$;

-- The parts of transactions, as batch.add encodes them. txn numbers the transactions from 1.
CREATE TYPE meshnode.change AS (
  txn bigint, version bigint, op bigint, schema bigint, lock boolean, kind bytea, key bytea, state bytea);
CREATE TYPE meshnode.result AS (txn bigint, expires bigint, kind bytea, key bytea, call bytea, value bytea);
CREATE TYPE meshnode.message_update AS (
  txn bigint, seq bigint, old bigint, new bigint, delay bigint, crashes bigint, code bigint,
  claimed boolean, id bytea, error bytea, reply bytea);
CREATE TYPE meshnode.removal AS (txn bigint, id bytea);
CREATE TYPE meshnode.new_message AS (
  txn bigint, due bigint, delay bigint, ordered boolean, id bytea, kind bytea, key bytea,
  method bytea, timer bytea, header bytea, body bytea);

-- Applies transactions that do not depend on each other; see splitRounds. An empty list is null.
-- Locks are taken in a fixed order: names, entities, messages, the version floor.
CREATE OR REPLACE PROCEDURE meshnode.commit_batch(
  client bigint, txns bigint, has_puts boolean, names bytea[], changes meshnode.change[], results meshnode.result[],
  updates meshnode.message_update[], removals meshnode.removal[], sends meshnode.new_message[],
  OUT at bigint,
  OUT min_version bigint, -- a Put writes this version, or the old one plus 1 if that is greater
  OUT ok boolean[],       -- by transaction
  OUT skipped bigint[])   -- the transaction of each skipped message
LANGUAGE plpgsql AS $$
DECLARE
  t bigint;
  item record;
  target record;
  expired meshnode.result[]; -- those whose id has an expired result that is not pruned yet
  deleted bigint;   -- the highest version of a deleted entity
  existing bytea[]; -- the ids of the skipped messages
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);
  ok := array_fill(true, ARRAY[txns::integer]);

  -- Lock, and check the preconditions.
  IF updates IS NOT NULL THEN
    names := names || ARRAY(
      SELECT (SELECT m.kind || m.key FROM meshnode.messages m WHERE m.id = u.id AND (m.ordered OR m.timer <> ''))
      FROM unnest(updates) u);
  END IF;
  IF names IS NOT NULL THEN
    INSERT INTO meshnode.locks SELECT DISTINCT name FROM unnest(names) name WHERE name IS NOT NULL ORDER BY name;
  END IF;
  IF changes IS NOT NULL THEN
    FOR t IN
      SELECT c.txn FROM (SELECT txn, kind, key, version, lock FROM unnest(changes) ORDER BY key, kind) c
      WHERE c.version <> coalesce(CASE WHEN c.lock
        THEN (SELECT e.version FROM meshnode.entities e WHERE e.kind = c.kind AND e.key = c.key FOR NO KEY UPDATE)
        ELSE (SELECT e.version FROM meshnode.entities e WHERE e.kind = c.kind AND e.key = c.key) END, 0)
    LOOP ok[t] := false; END LOOP;
  END IF;
  IF updates IS NOT NULL THEN
    FOR t IN
      SELECT u.txn FROM unnest(updates) u
      WHERE (SELECT m.seq = u.seq AND m.status = u.old FROM meshnode.messages m WHERE m.id = u.id FOR UPDATE) IS NOT TRUE
    LOOP ok[t] := false; END LOOP;
  END IF;
  at := greatest(at, meshnode.clock()); -- the locks may have taken a while
  min_version := at;
  IF results IS NOT NULL THEN
    -- The horizon comes from the same snapshot as the results: an id that is pruned meanwhile is
    -- either still visible, or not after the horizon.
    FOR item IN
      SELECT r.txn, r AS result, r.expires <= h.now OR old.expires > h.now AS conflict
      FROM unnest(results) r
      CROSS JOIN (SELECT greatest(at, (SELECT expires FROM meshnode.prune_horizon LIMIT 1))) h(now)
      LEFT JOIN LATERAL (SELECT o.expires FROM meshnode.results o
        WHERE o.call = r.call AND o.kind = r.kind AND o.key = r.key OFFSET 0) old ON true
      WHERE r.expires <= h.now OR old.expires IS NOT NULL
    LOOP
      IF item.conflict THEN ok[item.txn] := false; ELSE expired := expired || item.result; END IF;
    END LOOP;
  END IF;

  -- Updates.
  IF updates IS NOT NULL THEN
    FOR item IN SELECT *, u.old = 3 AND u.new = 1 AS retry FROM unnest(updates) u WHERE ok[u.txn] LOOP
      IF item.new = 2 AND item.delay = 0 THEN
        DELETE FROM meshnode.messages WHERE id = item.id RETURNING kind, key, ordered INTO target;
      ELSE
        UPDATE meshnode.messages SET
          status = item.new, claimed = item.claimed, crashes = item.crashes, code = item.code,
          error = item.error, reply = item.reply,
          next_attempt = CASE WHEN item.new = 1 THEN at + item.delay ELSE next_attempt END,
          expires = CASE WHEN item.new = 2 THEN at + item.delay END,
          seq = CASE WHEN item.retry THEN nextval('meshnode.message_seq') ELSE seq END,
          due = CASE WHEN item.retry THEN at + item.delay ELSE due END,
          attempts = CASE WHEN item.retry THEN 0 ELSE attempts END,
          blocked = CASE WHEN item.retry THEN ordered ELSE blocked AND item.new = 1 END
        WHERE id = item.id RETURNING kind, key, ordered INTO target;
      END IF;
      IF target.ordered AND item.old <> item.new THEN
        UPDATE meshnode.messages SET blocked = false WHERE blocked AND id = (SELECT meshnode.first_ordered(target.kind, target.key));
      END IF;
    END LOOP;
  END IF;

  -- Changes.
  IF names IS NOT NULL THEN -- otherwise no entity is created or deleted
    SELECT greatest(at, version + 1) INTO min_version FROM meshnode.version_floor LIMIT 1;
    FOR item IN SELECT c.kind, c.key, c.version FROM unnest(changes) c WHERE c.op = 2 AND ok[c.txn] LOOP
      DELETE FROM meshnode.entities WHERE kind = item.kind AND key = item.key;
      DELETE FROM meshnode.messages WHERE kind = item.kind AND key = item.key AND class = 1;
      deleted := greatest(deleted, item.version);
    END LOOP;
  END IF;
  IF has_puts THEN
    INSERT INTO meshnode.entities (kind, key, version, schema, state)
    SELECT c.kind, c.key, greatest(min_version, c.version + 1), c.schema, c.state
    FROM unnest(changes) c WHERE c.op = 1 AND ok[c.txn]
    ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, schema = excluded.schema, state = excluded.state;
  END IF;
  IF expired IS NOT NULL THEN
    FOR item IN SELECT r.call, r.kind, r.key FROM unnest(expired) r WHERE ok[r.txn] LOOP
      DELETE FROM meshnode.results WHERE call = item.call AND kind = item.kind AND key = item.key;
    END LOOP;
  END IF;
  IF results IS NOT NULL THEN
    INSERT INTO meshnode.results (kind, key, call, value, expires)
    SELECT r.kind, r.key, r.call, r.value, r.expires FROM unnest(results) r WHERE ok[r.txn];
  END IF;

  -- Remove and Send.
  IF removals IS NOT NULL THEN
    DELETE FROM meshnode.messages
    WHERE id = ANY (ARRAY(SELECT x.id FROM unnest(removals) x WHERE ok[x.txn])) AND timer <> '';
  END IF;
  IF sends IS NOT NULL THEN
    FOR item IN
      SELECT s.txn, s.id, old.expires <= at OR old.timer <> '' AND s.timer <> '' AS replace
      FROM unnest(sends) s,
        LATERAL (SELECT m.expires, m.timer FROM meshnode.messages m WHERE m.id = s.id OFFSET 0) old
      WHERE ok[s.txn]
    LOOP
      IF item.replace THEN
        DELETE FROM meshnode.messages WHERE id = item.id;
      ELSE
        existing := existing || item.id;
        skipped := skipped || item.txn;
      END IF;
    END LOOP;
    -- nextval is evaluated after the sort.
    INSERT INTO meshnode.messages (seq, created, due, next_attempt, ordered, blocked, id, kind, key, method, timer, header, body)
    SELECT nextval('meshnode.message_seq'), at, coalesce(s.due, at + s.delay), coalesce(s.due, at + s.delay), s.ordered,
      s.ordered AND (row_number() OVER (PARTITION BY s.kind, s.key, s.ordered ORDER BY s.ordinality) > 1
        OR EXISTS (SELECT FROM meshnode.messages m WHERE m.kind = s.kind AND m.key = s.key AND m.class = 2 OFFSET 0)),
      s.id, s.kind, s.key, s.method, s.timer, s.header, s.body
    FROM unnest(sends) WITH ORDINALITY s
    WHERE ok[s.txn] AND s.id NOT IN (SELECT unnest(existing))
    ORDER BY s.ordinality;
  END IF;

  IF deleted > 0 THEN
    UPDATE meshnode.version_floor SET version = deleted WHERE version < deleted;
  END IF;
  IF names IS NOT NULL THEN
    DELETE FROM meshnode.locks WHERE name = ANY (names);
  END IF;
  COMMIT;
END $$;

-- Stops early when the messages exceed max_bytes.
CREATE OR REPLACE PROCEDURE meshnode.claim(
  client bigint, max_rows bigint, max_bytes bigint, lease bigint, OUT at bigint, OUT next_ready bigint, OUT claims bytea[])
LANGUAGE plpgsql AS $$
DECLARE
  m meshnode.messages;
  ids bytea[];
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);
  FOR m IN SELECT * FROM meshnode.messages WHERE ready <= at ORDER BY ready, seq LIMIT max_rows FOR UPDATE SKIP LOCKED LOOP
    m.attempts := m.attempts + 1;
    ids := ids || m.id;
    claims := claims || record_send(m);
    max_bytes := max_bytes - length(m.body) - length(m.header) - length(m.reply) - length(m.error);
    EXIT WHEN max_bytes <= 0;
  END LOOP;
  SELECT ready INTO next_ready FROM meshnode.messages
  WHERE ready IS NOT NULL AND id NOT IN (SELECT unnest(ids)) ORDER BY ready LIMIT 1;
  IF ids IS NOT NULL THEN
    UPDATE meshnode.messages SET attempts = attempts + 1, claimed = true, next_attempt = at + lease WHERE id = ANY (ids);
  END IF;
  COMMIT;
END $$;

-- Deletes up to max_rows expired results and as many messages, unless another node is doing so. It
-- never waits for a lock.
CREATE OR REPLACE PROCEDURE meshnode.prune(client bigint, max_rows bigint, OUT more boolean) LANGUAGE plpgsql AS $$
DECLARE
  at bigint;
  latest bigint;
  pruned bigint;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);
  more := false;
  -- An idle store writes nothing, not even the lock.
  PERFORM FROM meshnode.prune_horizon
  WHERE least((SELECT min(expires) FROM meshnode.results), (SELECT min(expires) FROM meshnode.messages)) <= at
  FOR UPDATE SKIP LOCKED;
  IF FOUND THEN
    WITH gone AS (
      DELETE FROM meshnode.results WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM meshnode.results WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED))
      RETURNING expires)
    SELECT max(expires), count(*) = max_rows INTO latest, more FROM gone;
    UPDATE meshnode.prune_horizon SET expires = latest WHERE expires < latest;
    DELETE FROM meshnode.messages WHERE ctid = ANY (ARRAY(
      SELECT ctid FROM meshnode.messages WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS pruned = ROW_COUNT;
    more := more OR pruned = max_rows;
  END IF;
  COMMIT;
END $$;
