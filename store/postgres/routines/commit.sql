-- The writes are procedures that commit before they return, so that no lock is held while the
-- server waits for the client to send the rest of its request or to read the reply. They need a new
-- snapshot after each lock, so they switch to READ COMMITTED.
--
-- No statement joins a table, except by ctid, because a plan made for an empty table may scan all of it. A lookup
-- is a subquery that the planner cannot flatten.

-- Locks the names in order. Unless wait is set, it returns the transactions that need one that is taken.
CREATE OR REPLACE FUNCTION meshnode.lock_names(names meshnode.name_lock[], wait boolean) RETURNS integer[] LANGUAGE plpgsql AS $$
BEGIN
  RETURN ARRAY(
    SELECT n.txn FROM (
      SELECT txn, slot FROM unnest(names)
      WHERE message = '' OR (SELECT ordered OR timer <> '' FROM meshnode.messages WHERE id = message ORDER BY created DESC LIMIT 1)
      ORDER BY slot OFFSET 0) n
    WHERE CASE WHEN wait
      THEN (SELECT true FROM meshnode.locks l WHERE l.slot = n.slot FOR UPDATE)
      ELSE (SELECT true FROM meshnode.locks l WHERE l.slot = n.slot FOR UPDATE SKIP LOCKED) END IS NULL);
END $$;

-- Is lock_names without wait, but first waits about as long as another node's commit takes. The senders to one target
-- contend all the time, and their retries would cost more.
CREATE OR REPLACE FUNCTION meshnode.try_lock_names(names meshnode.name_lock[]) RETURNS integer[]
LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
BEGIN
  RETURN meshnode.lock_names(names, true);
EXCEPTION WHEN lock_not_available THEN
  RETURN meshnode.lock_names(names, false);
END $$;

-- Locks a message, unless another session has.
CREATE OR REPLACE FUNCTION meshnode.try_lock_message(message tid) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
BEGIN
  PERFORM FROM meshnode.messages WHERE ctid = message FOR UPDATE SKIP LOCKED;
  RETURN FOUND;
END $$;

-- Applies transactions that do not depend on each other; see splitRounds. An empty list is null. The operations are
-- 0 Check, 1 Put, 2 Delete, 3 Patch and 4 Reindex.
--
-- A transaction that writes locks all that it checks, and one that only checks reads one snapshot. Locks are taken in a fixed
-- order: names, entities, messages, the version floor. Unless wait is set, a transaction that finds one taken is busy. It still
-- waits for the version floor, an index entry, or the message that it unblocks.
CREATE OR REPLACE PROCEDURE meshnode.commit_batch(
  client bigint, txns bigint, wait boolean,
  payload bytea, -- the large values, which each unnest would otherwise copy to a temporary file
  names meshnode.name_lock[], changes meshnode.change[], results meshnode.result[], row_writes meshnode.row_write[],
  discards meshnode.row_range[], refs meshnode.message_ref[], updates meshnode.message_update[], sends meshnode.new_message[],
  locate boolean, OUT wal bytea, -- the wal_position, if locate is set
  OUT at bigint,
  OUT new_version bigint, -- a write gets this version, or its min_version if that is greater
  OUT verdicts integer[], -- by transaction: 0 applied, 1 conflict, 2 busy
  OUT skipped integer[])  -- the transaction of each skipped message
LANGUAGE plpgsql AS $$
DECLARE
  i integer;
  item record;
  tids tid[];            -- by change: the entity, if it exists and is locked
  incarnations bigint[]; -- by change
  logged boolean[];      -- by change: its results go to the log
  logged_count integer;
  reindexed boolean[];   -- by change: its index entries differ
  special integer[] := '{}';  -- the changes that are reindexed, or delete
  creates boolean;
  creations bigint[];    -- by ref: messages.created, if the message exists
  removals integer[] := '{}'; -- the refs of the timers to remove
  expired meshnode.result[];  -- those whose id has an expired result that is not pruned yet
  floor_version bigint;
  deleted bigint;        -- the highest version of a deleted entity
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  IF names IS NOT NULL AND NOT pg_is_in_recovery() THEN
    INSERT INTO meshnode.locks SELECT DISTINCT slot FROM unnest(names) ORDER BY slot ON CONFLICT DO NOTHING;
    IF FOUND THEN -- others cannot skip an uncommitted row; the table is unlogged, so this waits for no disk
      COMMIT AND CHAIN;
    END IF;
  END IF;
  at := meshnode.begin_call(client);
  verdicts := array_fill(0, ARRAY[txns::integer]);

  -- Lock, and check the preconditions.
  IF names IS NOT NULL THEN
    FOREACH i IN ARRAY (CASE WHEN wait THEN meshnode.lock_names(names, true) ELSE meshnode.try_lock_names(names) END) LOOP
      verdicts[i] := 2;
    END LOOP;
  END IF;
  IF wait THEN
    PERFORM (SELECT true FROM meshnode.entities e WHERE e.kind = c.kind AND e.key = c.key ORDER BY epoch DESC LIMIT 1 FOR NO KEY UPDATE)
    FROM (SELECT kind, key FROM unnest(changes) WHERE lock ORDER BY key, kind) c;
    at := greatest(at, meshnode.clock()); -- the locks may have taken a while
  END IF;
  FOR item IN
    SELECT c.ordinality::integer AS n, c.txn, c.op, e.ctid, e.incarnation, c.has_rows,
      CASE WHEN e.version = c.version THEN 0
        WHEN c.version = 0 AND c.op >= 3 OR c.version <> coalesce(e.version,
          (SELECT version FROM meshnode.entities WHERE kind = c.kind AND key = c.key ORDER BY epoch DESC LIMIT 1), 0) THEN 1
        WHEN c.lock AND c.version <> 0 THEN 2 ELSE 0 END AS verdict,
      meshnode.can_log(e.receipts, c.expires - at) AS logged,
      c.op IN (1, 2, 4) AND (c.index_names, c.index_values) IS DISTINCT FROM (e.index_names, e.index_values) AS reindexed
    FROM unnest(changes) WITH ORDINALITY c LEFT JOIN LATERAL (
      SELECT ctid, version, incarnation, index_names, index_values, receipts FROM meshnode.entities
      WHERE c.lock AND kind = c.kind AND key = c.key ORDER BY epoch DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) e ON true
    WHERE verdicts[c.txn] = 0
  LOOP
    IF item.verdict <> 0 THEN
      verdicts[item.txn] := item.verdict;
    ELSIF item.op <> 0 OR item.ctid IS NOT NULL THEN
      i := item.n;
      tids[i] := item.ctid;
      IF item.logged THEN logged[i] := true; END IF;
      IF item.ctid IS NULL THEN creates := true; END IF;
      IF item.has_rows THEN incarnations[i] := coalesce(item.incarnation, nextval('meshnode.incarnations')); END IF;
      IF item.reindexed OR item.op = 2 THEN
        reindexed[i] := item.reindexed;
        special := special || i;
        IF item.op = 2 AND NOT wait THEN
          PERFORM FROM meshnode.messages
          WHERE kind = changes[i].kind AND key = changes[i].key AND class = 1 AND NOT meshnode.try_lock_message(ctid);
          IF FOUND THEN verdicts[item.txn] := 2; END IF;
        END IF;
      END IF;
    END IF;
  END LOOP;
  IF row_writes IS NOT NULL AND NOT wait THEN
    FOR i IN
      SELECT w.txn FROM unnest(row_writes) w,
        LATERAL (SELECT ctid FROM meshnode.rows WHERE incarnation = incarnations[w.change] AND key = w.key OFFSET 0) old
      WHERE (SELECT true FROM meshnode.rows WHERE ctid = old.ctid FOR UPDATE SKIP LOCKED) IS NULL
    LOOP verdicts[i] := 2; END LOOP;
  END IF;
  IF refs IS NOT NULL THEN -- the names keep their seq and status from changing
    FOR item IN
      SELECT r.ordinality::integer AS n, r.txn, m.ctid, m.created,
        r.status <> 0 AND (m.kind, m.key, m.seq, m.status) IS DISTINCT FROM (r.kind, r.key, r.seq, r.status) AS conflict,
        r.remove AND m.timer <> '' AND m.kind = r.kind AND m.key = r.key AS remove
      FROM unnest(refs) WITH ORDINALITY r LEFT JOIN LATERAL (
        SELECT ctid, created, kind, key, seq, status, timer FROM meshnode.messages WHERE id = r.id ORDER BY created DESC LIMIT 1) m ON true
      WHERE verdicts[r.txn] = 0
    LOOP
      creations[item.n] := item.created;
      IF item.conflict THEN
        verdicts[item.txn] := 1;
      ELSIF NOT wait AND NOT meshnode.try_lock_message(item.ctid) THEN
        verdicts[item.txn] := 2;
      ELSIF item.remove THEN
        removals := removals || item.n;
      END IF;
    END LOOP;
  END IF;
  IF results IS NOT NULL THEN
    -- The horizon comes from the same snapshot as the results: an id that is pruned meanwhile is
    -- either still visible, or not after the horizon.
    FOR item IN
      SELECT r.txn, r AS result, r.expires <= h.now OR old.expires > h.now OR meshnode.is_logged(r, e.receipts, h.now) AS conflict
      FROM (SELECT greatest(at, expires) FROM meshnode.prune_horizon ORDER BY expires DESC LIMIT 1) h(now)
      CROSS JOIN unnest(results) r
      LEFT JOIN LATERAL (SELECT expires FROM meshnode.results WHERE call = r.call AND kind = r.kind AND key = r.key OFFSET 0) old ON true
      LEFT JOIN LATERAL (SELECT receipts FROM meshnode.entities WHERE ctid = tids[r.change] OFFSET 0) e ON true
      WHERE r.expires <= h.now OR old.expires IS NOT NULL OR position(r.hash IN e.receipts) > 0
    LOOP
      IF item.conflict THEN verdicts[item.txn] := 1; ELSE expired := expired || item.result; END IF;
    END LOOP;
  END IF;

  -- Updates.
  IF updates IS NOT NULL THEN
    PERFORM meshnode.update_messages(updates, verdicts, creations, at);
  END IF;

  -- Changes.
  FOREACH i IN ARRAY special LOOP
    CONTINUE WHEN verdicts[changes[i].txn] <> 0;
    IF reindexed[i] THEN
      PERFORM meshnode.write_entries(changes[i], tids[i], at);
    END IF;
    IF changes[i].op = 2 THEN
      PERFORM meshnode.delete_entity(changes[i], tids[i], at);
      deleted := greatest(deleted, changes[i].version);
    END IF;
  END LOOP;
  IF creates OR deleted > 0 THEN
    SELECT version INTO floor_version FROM meshnode.version_floor ORDER BY version DESC LIMIT 1;
  END IF;
  new_version := greatest(at, floor_version + 1);
  IF creates THEN
    INSERT INTO meshnode.entities (kind, key, version, writes, epoch, incarnation, schema, state, meta, index_names, index_values)
    SELECT c.kind, c.key, greatest(new_version, c.min_version), new_version, new_version / 128, incarnations[c.ordinality],
      c.schema, substr(payload, c.start, c.size), c.meta, c.index_names, c.index_values
    FROM unnest(changes) WITH ORDINALITY c WHERE c.op = 1 AND c.version = 0 AND verdicts[c.txn] = 0;
  END IF;
  IF tids IS NOT NULL THEN -- a column that keeps its value keeps its TOAST pointer
    UPDATE meshnode.entities e SET
      version = CASE WHEN c.op = 4 THEN e.version ELSE greatest(new_version, c.min_version) END,
      writes = e.writes + 1, epoch = e.writes / 128, incarnation = coalesce(e.incarnation, incarnations[c.ordinality]),
      schema = CASE WHEN c.op = 1 THEN c.schema ELSE e.schema END,
      state = CASE WHEN c.op = 1 THEN substr(payload, c.start, c.size) ELSE e.state END,
      meta = coalesce(c.meta, e.meta),
      index_names = CASE WHEN reindexed[c.ordinality] THEN c.index_names ELSE e.index_names END,
      index_values = CASE WHEN reindexed[c.ordinality] THEN c.index_values ELSE e.index_values END,
      lifetime = CASE WHEN logged[c.ordinality] THEN greatest(e.lifetime, c.expires - at) ELSE e.lifetime END,
      receipts = CASE WHEN logged[c.ordinality] THEN meshnode.new_receipts(at, c.hash1, c.hash2, c.hash3) ELSE '' END
        -- Only a new version drops receipts, so a duplicate that has read the clock long ago finds its own or conflicts.
        || CASE WHEN c.op = 4 THEN e.receipts ELSE meshnode.trim_receipts(e.receipts, at - e.lifetime) END
    FROM unnest(changes) WITH ORDINALITY c WHERE e.ctid = tids[c.ordinality] AND c.op IN (1, 3, 4) AND verdicts[c.txn] = 0;
  END IF;
  IF row_writes IS NOT NULL THEN
    WITH emptied AS (
      DELETE FROM meshnode.rows WHERE ctid = ANY (ARRAY(
        SELECT (SELECT ctid FROM meshnode.rows WHERE incarnation = incarnations[w.change] AND key = w.key)
        FROM unnest(row_writes) w WHERE w.size = 0 AND verdicts[w.txn] = 0)))
    INSERT INTO meshnode.rows
    SELECT incarnations[w.change], w.key, substr(payload, w.start, w.size) FROM unnest(row_writes) w WHERE w.size > 0 AND verdicts[w.txn] = 0
    ON CONFLICT (incarnation, key) DO UPDATE SET value = excluded.value;
  END IF;
  IF discards IS NOT NULL THEN
    PERFORM meshnode.discard(incarnations[d.change], d.low, d.high) FROM unnest(discards) d WHERE verdicts[d.txn] = 0;
  END IF;

  -- Results.
  IF expired IS NOT NULL THEN
    FOR item IN SELECT r.call, r.kind, r.key FROM unnest(expired) r WHERE verdicts[r.txn] = 0 LOOP
      DELETE FROM meshnode.results WHERE call = item.call AND kind = item.kind AND key = item.key;
    END LOOP;
  END IF;
  IF logged IS NOT NULL THEN
    INSERT INTO meshnode.result_log AS l (created, expires, results)
    SELECT at, max(r.expires), array_agg((r.expires, r.kind, r.key, r.call, r.value)::meshnode.logged_result)
    FROM unnest(results) r WHERE verdicts[r.txn] = 0 AND logged[r.change] HAVING count(*) > 0
    RETURNING cardinality(l.results) INTO logged_count;
  END IF;
  IF cardinality(results) > coalesce(logged_count, 0) THEN
    INSERT INTO meshnode.results (kind, key, call, value, expires)
    SELECT r.kind, r.key, r.call, r.value, r.expires FROM unnest(results) r WHERE verdicts[r.txn] = 0 AND logged[r.change] IS NULL;
  END IF;

  -- Remove and Send.
  FOREACH i IN ARRAY removals LOOP
    DELETE FROM meshnode.messages WHERE id = refs[i].id AND created = creations[i] AND verdicts[refs[i].txn] = 0;
  END LOOP;
  IF sends IS NOT NULL THEN
    skipped := meshnode.send_messages(sends, payload, verdicts, creations, at);
  END IF;

  IF deleted > floor_version THEN -- the clock never returns to a time before the confirmed one
    UPDATE meshnode.version_floor SET version = deleted
    WHERE version >= floor_version AND version < deleted AND deleted >= (SELECT confirmed FROM meshnode.store ORDER BY confirmed DESC LIMIT 1);
  END IF;
  IF locate AND 0 = ANY (verdicts) THEN wal := meshnode.wal_position(); END IF;
  COMMIT;
END $$;
