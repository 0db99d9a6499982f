-- Does in two statements what commit_batch would do with transactions that only replace states and log their results.
-- If any of them needs more, conflicts or is busy, it applies none.
CREATE OR REPLACE PROCEDURE meshnode.commit_puts(
  client bigint,
  earliest bigint, -- the earliest expiry of the results
  latest bigint,   -- the latest expiry of the results
  puts meshnode.put[],
  logged meshnode.logged_result[],
  locate boolean,
  OUT wal bytea,   -- the wal_position, if locate is set
  OUT at bigint)   -- store time, which is also the new version; null if nothing was applied
LANGUAGE plpgsql AS $$
DECLARE
  updated bigint;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);

  -- Update the entities that are not locked and pass all checks. IS TRUE makes the checks one opaque condition, so that
  -- the planner can join only by ctid.
  UPDATE meshnode.entities e SET
    version = at,
    writes = e.writes + 1,
    epoch = e.writes / meshnode.writes_per_epoch(),
    schema = p.schema,
    state = p.state,
    meta = p.meta,
    lifetime = greatest(e.lifetime, p.expires - at),
    receipts = coalesce(meshnode.new_receipts(at, p.hash1, p.hash2, p.hash3), '')
      || meshnode.trim_receipts(e.receipts, at - e.lifetime)
  FROM unnest(puts) p,
    LATERAL (
      SELECT ctid FROM meshnode.entities WHERE kind = p.kind AND key = p.key
      ORDER BY epoch DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED
    ) old
  WHERE e.ctid = old.ctid AND (
    e.version = p.version
    AND e.version < at
    AND (e.index_names, e.index_values) IS NOT DISTINCT FROM (p.index_names, p.index_values)
    -- The change has no results, or the entity has room for their receipts, and none that may be for the same call id.
    AND (p.hash1 IS NULL OR (
      meshnode.can_log(e.receipts, p.expires - at)
      AND greatest(
        position(p.hash1 IN e.receipts),
        position(p.hash2 IN e.receipts),
        position(p.hash3 IN e.receipts)) = 0))
  ) IS TRUE;
  GET DIAGNOSTICS updated = ROW_COUNT;

  -- Log the results if all entities were updated, no result has expired, and the table has none of their call ids.
  INSERT INTO meshnode.result_log (created, expires, results)
  SELECT at, latest, logged
  WHERE updated = cardinality(puts)
    AND earliest > (SELECT greatest(at, expires) FROM meshnode.prune_horizon ORDER BY expires DESC LIMIT 1)
    AND NOT EXISTS (
      SELECT FROM unnest(logged) r
      WHERE (SELECT true FROM meshnode.results WHERE call = r.call AND kind = r.kind AND key = r.key));

  IF FOUND THEN
    IF locate THEN
      wal := meshnode.wal_position();
    END IF;
    COMMIT;
  ELSE
    ROLLBACK;
    at := NULL;
  END IF;
END $$;
