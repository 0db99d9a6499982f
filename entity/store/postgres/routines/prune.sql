-- The deletion of what has expired or was discarded. None of it waits for a lock. Each step returns whether it has
-- reached max_rows, so that more may remain.

-- Deletes expired results from the table and from the log, and advances the prune horizon, whose row the caller has
-- locked, to the latest of their expiries.
CREATE OR REPLACE FUNCTION meshnode.prune_results(at bigint, horizon bigint, max_rows bigint, OUT more boolean)
LANGUAGE plpgsql AS $$
DECLARE
  latest bigint;
BEGIN
  WITH single AS (
    DELETE FROM meshnode.results WHERE ctid = ANY (ARRAY(
      SELECT ctid FROM meshnode.results WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED))
    RETURNING expires
  ), logged AS (
    DELETE FROM meshnode.result_log WHERE ctid = ANY (ARRAY(
      SELECT ctid FROM meshnode.result_log WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED))
    RETURNING expires
  )
  SELECT max(expires), count(*) >= max_rows INTO latest, more
  FROM (TABLE single UNION ALL TABLE logged) gone;

  UPDATE meshnode.prune_horizon SET expires = latest WHERE expires = horizon AND horizon < latest;
END $$;

-- Deletes the delivered messages whose retention has ended.
CREATE OR REPLACE FUNCTION meshnode.prune_messages(at bigint, max_rows bigint, OUT more boolean)
LANGUAGE plpgsql AS $$
DECLARE
  pruned bigint;
BEGIN
  DELETE FROM meshnode.messages WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM meshnode.messages WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED));
  GET DIAGNOSTICS pruned = ROW_COUNT;
  more := pruned = max_rows;
END $$;

-- Deletes the rows of the ranges in the table garbage. A large row counts as several; see bytes_per_unit.
CREATE OR REPLACE FUNCTION meshnode.prune_rows(max_rows bigint, OUT more boolean)
LANGUAGE plpgsql AS $$
DECLARE
  item record;
  rest bytea; -- the first key of the range that remains, or null
  budget bigint := max_rows;
BEGIN
  FOR item IN
    SELECT ctid, * FROM meshnode.garbage ORDER BY incarnation, id LIMIT max_rows FOR UPDATE SKIP LOCKED
  LOOP
    SELECT * INTO rest, budget FROM meshnode.delete_rows(item.incarnation, item.low, item.high, budget);
    IF rest IS NULL THEN
      DELETE FROM meshnode.garbage WHERE ctid = item.ctid;
    ELSE
      UPDATE meshnode.garbage SET low = rest WHERE ctid = item.ctid;
    END IF;
    EXIT WHEN budget <= 0;
  END LOOP;
  more := budget <= 0;
END $$;

-- Deletes up to max_rows expired results, as many messages and as many discarded rows, unless another node is doing so.
CREATE OR REPLACE PROCEDURE meshnode.prune(client bigint, max_rows bigint, OUT more boolean)
LANGUAGE plpgsql AS $$
DECLARE
  at bigint;
  horizon bigint;
  more_results boolean := false;
  more_messages boolean := false;
  more_rows boolean := false;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);

  -- The lock on the horizon keeps other nodes from pruning. Taking it is a write, so an idle store does not take it.
  SELECT expires INTO horizon FROM meshnode.prune_horizon
  WHERE (SELECT min(expires) FROM meshnode.result_log) <= at
    OR (SELECT min(expires) FROM meshnode.results) <= at
    OR (SELECT min(expires) FROM meshnode.messages) <= at
    OR EXISTS (SELECT FROM meshnode.garbage)
  ORDER BY expires DESC LIMIT 1 FOR UPDATE SKIP LOCKED;

  IF FOUND THEN
    more_results := meshnode.prune_results(at, horizon, max_rows);
    more_messages := meshnode.prune_messages(at, max_rows);
    more_rows := meshnode.prune_rows(max_rows);
  END IF;
  more := more_results OR more_messages OR more_rows;
  COMMIT;
END $$;
