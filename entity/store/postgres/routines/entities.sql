-- The steps of commit_batch that write entities, their index entries and their rows. check_entities describes the
-- arrays that they take.

-- Deletes rows from the start of a range while the budget lasts, and returns the rest of the budget. Sets low to the
-- first key that remains, or to null. It never waits for a lock.
CREATE OR REPLACE FUNCTION meshnode.delete_rows(of_incarnation bigint, INOUT low bytea, high bytea, INOUT budget bigint)
LANGUAGE plpgsql AS $$
DECLARE
  item record;
  tids tid[];
BEGIN
  FOR item IN
    SELECT ctid, length(value) AS size FROM meshnode.rows
    WHERE incarnation = of_incarnation AND key >= low AND key < high
    ORDER BY key LIMIT budget FOR UPDATE SKIP LOCKED
  LOOP
    tids := tids || item.ctid;
    budget := budget - 1 - item.size / meshnode.bytes_per_unit();
    EXIT WHEN budget <= 0;
  END LOOP;
  DELETE FROM meshnode.rows WHERE ctid = ANY (tids);

  low := (
    SELECT key FROM meshnode.rows
    WHERE incarnation = of_incarnation AND key >= low AND key < high
    ORDER BY key LIMIT 1);
END $$;

-- Deletes a few rows of a range, and leaves the rest to prune. It does nothing if of_incarnation is null.
CREATE OR REPLACE FUNCTION meshnode.discard(of_incarnation bigint, low bytea, high bytea) RETURNS void
LANGUAGE plpgsql STRICT AS $$
BEGIN
  low := (meshnode.delete_rows(of_incarnation, low, high, meshnode.discard_budget())).low;
  IF low IS NOT NULL THEN
    INSERT INTO meshnode.garbage (incarnation, low, high) VALUES (of_incarnation, low, high);
  END IF;
END $$;

-- Writes the index entries in which c differs from the entity at old, which may be null. An empty value has no entry.
CREATE OR REPLACE FUNCTION meshnode.write_entries(c meshnode.change, old tid, at bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  old_names bytea[];
  old_values bytea[];
BEGIN
  SELECT index_names, index_values INTO old_names, old_values FROM meshnode.entities WHERE ctid = old;

  -- Delete the old entries, except those whose value is empty or stays.
  FOR i IN 1..coalesce(cardinality(old_names), 0) LOOP
    CONTINUE WHEN old_values[i] IN ('', c.index_values[array_position(c.index_names, old_names[i])]);
    DELETE FROM meshnode.index_entries WHERE ctid = (
      SELECT ctid FROM meshnode.index_entries
      WHERE kind = c.kind AND name = old_names[i] AND value = old_values[i] AND key = c.key
      ORDER BY created DESC LIMIT 1);
  END LOOP;

  -- Insert the new entries, with the same exceptions.
  FOR i IN 1..coalesce(cardinality(c.index_names), 0) LOOP
    CONTINUE WHEN c.index_values[i] IN ('', old_values[array_position(old_names, c.index_names[i])]);
    INSERT INTO meshnode.index_entries (created, kind, name, value, key)
    VALUES (at, c.kind, c.index_names[i], c.index_values[i], c.key);
  END LOOP;
END $$;

-- Deletes the entity at old, which may be null, with its timers and rows.
CREATE OR REPLACE FUNCTION meshnode.delete_entity(c meshnode.change, old tid, at bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  gone record;
BEGIN
  DELETE FROM meshnode.messages WHERE kind = c.kind AND key = c.key AND class = meshnode.class_timer();
  DELETE FROM meshnode.entities WHERE ctid = old
  RETURNING incarnation, meshnode.trim_receipts(receipts, at - lifetime) AS receipts INTO gone;
  PERFORM meshnode.discard(gone.incarnation, '', meshnode.after_all_rows());

  -- Without their receipts, nobody could find the entity's logged results, so they move to the table. That includes
  -- those that have only just expired, because the clock may step back.
  IF gone.receipts <> '' THEN
    INSERT INTO meshnode.results AS stored (kind, key, call, value, expires)
    SELECT DISTINCT ON (call) kind, key, call, value, expires
    FROM meshnode.logged_results(c.kind, c.key, gone.receipts, NULL)
    WHERE expires > at - meshnode.clock_window_micros()
    ORDER BY call, expires DESC
    ON CONFLICT (call, kind, key) DO UPDATE SET value = excluded.value, expires = excluded.expires
    WHERE stored.expires < excluded.expires;
  END IF;
END $$;

-- Does the work that needs statements for each change: it writes index entries, and deletes entities. It reads the old
-- index entries from the entities, so it must precede update_entities.
CREATE OR REPLACE FUNCTION meshnode.reindex_and_delete(
  changes meshnode.change[],
  reindexes_or_deletes integer[],
  tids tid[],
  reindexed boolean[],
  verdicts integer[],
  at bigint,
  OUT deleted bigint) -- the highest version of a deleted entity, or null
LANGUAGE plpgsql AS $$
DECLARE
  i integer;
BEGIN
  FOREACH i IN ARRAY reindexes_or_deletes LOOP
    CONTINUE WHEN verdicts[changes[i].txn] <> meshnode.verdict_applied();
    IF reindexed[i] THEN
      PERFORM meshnode.write_entries(changes[i], tids[i], at);
    END IF;
    IF changes[i].op = meshnode.op_delete() THEN
      PERFORM meshnode.delete_entity(changes[i], tids[i], at);
      deleted := greatest(deleted, changes[i].version);
    END IF;
  END LOOP;
END $$;

-- Inserts the entities that do not exist. Their count of writes starts at their version, so that their epoch is above
-- that of a deleted entity with the same key.
CREATE OR REPLACE FUNCTION meshnode.create_entities(
  changes meshnode.change[], payload bytea, incarnations bigint[], verdicts integer[], new_version bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO meshnode.entities (
    kind, key,
    version,
    writes, epoch,
    incarnation,
    schema, state, meta,
    index_names, index_values)
  SELECT
    c.kind, c.key,
    greatest(new_version, c.min_version),
    new_version, new_version / meshnode.writes_per_epoch(),
    incarnations[c.ordinality],
    c.schema, substr(payload, c.start, c.size), c.meta,
    c.index_names, c.index_values
  FROM unnest(changes) WITH ORDINALITY c
  WHERE c.op = meshnode.op_put() AND c.version = 0 AND verdicts[c.txn] = meshnode.verdict_applied();
END $$;

-- Applies each Put, Patch and Reindex to an entity that exists. A column that is set to itself keeps its TOAST pointer,
-- so a Patch does not copy a large state.
CREATE OR REPLACE FUNCTION meshnode.update_entities(
  changes meshnode.change[],
  payload bytea,
  tids tid[],
  incarnations bigint[],
  reindexed boolean[],
  logged boolean[],
  verdicts integer[],
  at bigint,
  new_version bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  UPDATE meshnode.entities e SET
    version = CASE WHEN c.op = meshnode.op_reindex() THEN e.version ELSE greatest(new_version, c.min_version) END,
    writes = e.writes + 1,
    epoch = e.writes / meshnode.writes_per_epoch(),
    incarnation = coalesce(e.incarnation, incarnations[c.ordinality]),
    schema = CASE WHEN c.op = meshnode.op_put() THEN c.schema ELSE e.schema END,
    state = CASE WHEN c.op = meshnode.op_put() THEN substr(payload, c.start, c.size) ELSE e.state END,
    meta = coalesce(c.meta, e.meta),
    index_names = CASE WHEN reindexed[c.ordinality] THEN c.index_names ELSE e.index_names END,
    index_values = CASE WHEN reindexed[c.ordinality] THEN c.index_values ELSE e.index_values END,
    lifetime = CASE WHEN logged[c.ordinality] THEN greatest(e.lifetime, c.expires - at) ELSE e.lifetime END,
    -- Only a write with a new version drops receipts. So a duplicate that has read the clock long ago either finds its
    -- own receipt, or conflicts.
    receipts = CASE WHEN logged[c.ordinality] THEN meshnode.new_receipts(at, c.hash1, c.hash2, c.hash3) ELSE '' END
      || CASE WHEN c.op = meshnode.op_reindex()
        THEN e.receipts
        ELSE meshnode.trim_receipts(e.receipts, at - e.lifetime)
      END
  FROM unnest(changes) WITH ORDINALITY c
  WHERE e.ctid = tids[c.ordinality]
    AND c.op IN (meshnode.op_put(), meshnode.op_patch(), meshnode.op_reindex())
    AND verdicts[c.txn] = meshnode.verdict_applied();
END $$;

-- Writes rows, deletes those whose new value is empty, and then discards ranges. Either list may be null.
CREATE OR REPLACE FUNCTION meshnode.write_rows(
  row_writes meshnode.row_write[],
  discards meshnode.row_range[],
  payload bytea,
  incarnations bigint[],
  verdicts integer[]) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  IF row_writes IS NOT NULL THEN
    WITH emptied AS (
      DELETE FROM meshnode.rows WHERE ctid = ANY (ARRAY(
        SELECT (SELECT ctid FROM meshnode.rows WHERE incarnation = incarnations[w.change] AND key = w.key)
        FROM unnest(row_writes) w
        WHERE w.size = 0 AND verdicts[w.txn] = meshnode.verdict_applied()))
    )
    INSERT INTO meshnode.rows (incarnation, key, value)
    SELECT incarnations[w.change], w.key, substr(payload, w.start, w.size)
    FROM unnest(row_writes) w
    WHERE w.size > 0 AND verdicts[w.txn] = meshnode.verdict_applied()
    ON CONFLICT (incarnation, key) DO UPDATE SET value = excluded.value;
  END IF;

  IF discards IS NOT NULL THEN
    PERFORM meshnode.discard(incarnations[d.change], d.low, d.high)
    FROM unnest(discards) d
    WHERE verdicts[d.txn] = meshnode.verdict_applied();
  END IF;
END $$;

-- Raises the version floor, which was floor_version earlier in this batch, to the version of a deleted entity. An
-- entity that is created again then gets a higher version. A version below the confirmed time needs no floor, because
-- the clock never returns to a time before that.
CREATE OR REPLACE FUNCTION meshnode.raise_version_floor(floor_version bigint, deleted bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  UPDATE meshnode.version_floor SET version = deleted
  WHERE version >= floor_version
    AND version < deleted
    AND deleted >= (SELECT confirmed FROM meshnode.store ORDER BY confirmed DESC LIMIT 1);
END $$;
