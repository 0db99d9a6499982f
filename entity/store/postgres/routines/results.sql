-- Most results are small, expire within seconds, and are never read. A commit stores all of those in one row of
-- result_log, and prepends a receipt for each to its entity, which it writes anyway. A receipt is result_log.created,
-- followed by a hash of the call id. All other results go to the table results.
--
-- Invariant: a result that has not expired is in the table results, or its entity has a receipt for it.

-- Reports whether an entity with these receipts can log a result that lasts for lifetime microseconds.
CREATE OR REPLACE FUNCTION meshnode.can_log(receipts bytea, lifetime bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$
  SELECT length(receipts) < meshnode.max_receipts() * meshnode.receipt_bytes()
    AND lifetime < meshnode.max_logged_micros()
$$;

-- Returns the receipts for the one to three results of a change. The hashes that it lacks are null.
CREATE OR REPLACE FUNCTION meshnode.new_receipts(at bigint, hash1 bytea, hash2 bytea, hash3 bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$
  SELECT int8send(at) || CASE WHEN hash2 IS NULL
    THEN hash1
    ELSE hash1 || int8send(at) || hash2 || coalesce(int8send(at) || hash3, '')
  END
$$;

-- Drops receipts from before the cutoff. A receipt starts with its time, so it can be compared with one, and the newest
-- comes first. The margin covers two steps back of the clock; see clock().
CREATE OR REPLACE FUNCTION meshnode.trim_receipts(receipts bytea, cutoff bigint) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE
    -- Even the newest has expired.
    WHEN receipts < int8send(cutoff - 2 * meshnode.clock_window_micros())
      THEN ''
    -- The oldest ones go several at a time, so that most updates keep the suffix, which the WAL then omits.
    WHEN substr(receipts, length(receipts) - (meshnode.trim_step_bytes() - 1))
        < int8send(cutoff - 2 * meshnode.clock_window_micros())
      THEN substr(receipts, 1, length(receipts) - meshnode.trim_step_bytes())
    ELSE receipts
  END
$$;

-- Returns the entity's results from the commits that have a receipt with the hash, or any receipt if the hash is null.
CREATE OR REPLACE FUNCTION meshnode.logged_results(of_kind bytea, of_key bytea, receipts bytea, hash bytea)
RETURNS SETOF meshnode.logged_result
LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN QUERY
  SELECT r.*
  FROM meshnode.result_log l, unnest(l.results) r
  WHERE r.key = of_key AND r.kind = of_kind AND l.created = ANY (ARRAY(
    -- The detour through hexadecimal digits reverses int8send.
    SELECT ('x' || encode(substr(receipts, start, meshnode.receipt_time_bytes()), 'hex'))::bit(64)::bigint
    FROM generate_series(1, length(receipts), meshnode.receipt_bytes()) start
    WHERE hash IS NULL
      OR hash = substr(receipts, start + meshnode.receipt_time_bytes(), meshnode.receipt_hash_bytes())));
END $$;

-- Reports whether the log has a result for the call id of r that has not expired. receipts are those of its entity.
CREATE OR REPLACE FUNCTION meshnode.is_logged(r meshnode.result, receipts bytea, at bigint) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (
    SELECT FROM meshnode.logged_results(r.kind, r.key, receipts, r.hash) l
    WHERE l.call = r.call AND l.expires > at);
END $$;

-- The step of commit_batch that stores results. check_results describes expired, and check_entities describes logged.
CREATE OR REPLACE FUNCTION meshnode.write_results(
  results meshnode.result[], expired meshnode.result[], logged boolean[], verdicts integer[], at bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  item record;
  logged_count integer;
BEGIN
  -- An expired result would violate the primary key of the new one.
  IF expired IS NOT NULL THEN
    FOR item IN
      SELECT r.call, r.kind, r.key FROM unnest(expired) r WHERE verdicts[r.txn] = meshnode.verdict_applied()
    LOOP
      DELETE FROM meshnode.results WHERE call = item.call AND kind = item.kind AND key = item.key;
    END LOOP;
  END IF;

  IF logged IS NOT NULL THEN
    INSERT INTO meshnode.result_log AS l (created, expires, results)
    SELECT at, max(r.expires), array_agg((r.expires, r.kind, r.key, r.call, r.value)::meshnode.logged_result)
    FROM unnest(results) r
    WHERE verdicts[r.txn] = meshnode.verdict_applied() AND logged[r.change]
    HAVING count(*) > 0
    RETURNING cardinality(l.results) INTO logged_count;
  END IF;

  IF cardinality(results) > coalesce(logged_count, 0) THEN
    INSERT INTO meshnode.results (kind, key, call, value, expires)
    SELECT r.kind, r.key, r.call, r.value, r.expires
    FROM unnest(results) r
    WHERE verdicts[r.txn] = meshnode.verdict_applied() AND logged[r.change] IS NULL;
  END IF;
END $$;
