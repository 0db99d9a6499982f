-- Does in two statements what commit_batch would do with transactions that only replace states and log their results.
-- If any of them needs more, conflicts or is busy, it applies none and sets at to null. Otherwise at is also the new
-- version. earliest and latest bound the expiries of the results.
CREATE OR REPLACE PROCEDURE meshnode.commit_puts(
  client bigint, earliest bigint, latest bigint, puts meshnode.put[], logged meshnode.logged_result[],
  locate boolean, OUT wal bytea, OUT at bigint)
LANGUAGE plpgsql AS $$
DECLARE
  updated bigint;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);
  UPDATE meshnode.entities e SET
    version = at, writes = e.writes + 1, epoch = e.writes / 128, schema = p.schema, state = p.state, meta = p.meta,
    lifetime = greatest(e.lifetime, p.expires - at),
    receipts = coalesce(meshnode.new_receipts(at, p.hash1, p.hash2, p.hash3), '') || meshnode.trim_receipts(e.receipts, at - e.lifetime)
  FROM unnest(puts) p, LATERAL (
    SELECT ctid FROM meshnode.entities WHERE kind = p.kind AND key = p.key ORDER BY epoch DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) old
  WHERE e.ctid = old.ctid AND (
    e.version = p.version AND e.version < at AND (e.index_names, e.index_values) IS NOT DISTINCT FROM (p.index_names, p.index_values)
    AND (p.hash1 IS NULL OR meshnode.can_log(e.receipts, p.expires - at)
      AND greatest(position(p.hash1 IN e.receipts), position(p.hash2 IN e.receipts), position(p.hash3 IN e.receipts)) = 0)) IS TRUE;
  GET DIAGNOSTICS updated = ROW_COUNT;
  INSERT INTO meshnode.result_log (created, expires, results) SELECT at, latest, logged
  WHERE updated = cardinality(puts) AND earliest > (SELECT greatest(at, expires) FROM meshnode.prune_horizon ORDER BY expires DESC LIMIT 1)
    AND NOT EXISTS (SELECT FROM unnest(logged) r WHERE (SELECT true FROM meshnode.results WHERE call = r.call AND kind = r.kind AND key = r.key));
  IF FOUND THEN
    IF locate THEN wal := meshnode.wal_position(); END IF;
    COMMIT;
  ELSE
    ROLLBACK;
    at := NULL;
  END IF;
END $$;
