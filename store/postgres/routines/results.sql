-- Most results are small, expire within seconds, and are never read. A commit stores all of those in one row of result_log,
-- and prepends a receipt for each to its entity, which it writes anyway. A receipt has 12 bytes: result_log.created, and
-- a hash of the call id. All other results go to the table results.
--
-- Invariant: a result that has not expired is in the table results, or its entity has a receipt for it.

-- An entity has room for about 128 receipts, of results that last for less than two minutes.
CREATE OR REPLACE FUNCTION meshnode.can_log(receipts bytea, lifetime bigint) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT length(receipts) < 128 * 12 AND lifetime < 120000000
$$;

CREATE OR REPLACE FUNCTION meshnode.new_receipts(at bigint, hash1 bytea, hash2 bytea, hash3 bytea) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
  SELECT int8send(at) || CASE WHEN hash2 IS NULL THEN hash1 ELSE hash1 || int8send(at) || hash2 || coalesce(int8send(at) || hash3, '') END
$$;

-- Drops expired receipts: all, or else the oldest 8, so that most updates keep the suffix. The margin of 3 s covers two
-- steps back of the clock; see clock().
CREATE OR REPLACE FUNCTION meshnode.trim_receipts(receipts bytea, cutoff bigint) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE
    WHEN receipts < int8send(cutoff - 3000000) THEN ''
    WHEN substr(receipts, length(receipts) - 95) < int8send(cutoff - 3000000) THEN substr(receipts, 1, length(receipts) - 96)
    ELSE receipts END
$$;

-- Returns the entity's results from the commits that have a receipt with the hash, or any receipt if the hash is null.
CREATE OR REPLACE FUNCTION meshnode.logged_results(of_kind bytea, of_key bytea, receipts bytea, hash bytea)
RETURNS SETOF meshnode.logged_result LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN QUERY
  SELECT r.* FROM meshnode.result_log l, unnest(l.results) r
  WHERE r.key = of_key AND r.kind = of_kind AND l.created = ANY (ARRAY(
    SELECT ('x' || encode(substr(receipts, i, 8), 'hex'))::bit(64)::bigint FROM generate_series(1, length(receipts), 12) i
    WHERE hash IS NULL OR hash = substr(receipts, i + 8, 4)));
END $$;

CREATE OR REPLACE FUNCTION meshnode.is_logged(r meshnode.result, receipts bytea, at bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (SELECT FROM meshnode.logged_results(r.kind, r.key, receipts, r.hash) l WHERE l.call = r.call AND l.expires > at);
END $$;
