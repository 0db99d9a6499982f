-- Deletes up to max_rows expired results, as many messages and as many discarded rows, unless another node is doing so. It
-- never waits for a lock.
CREATE OR REPLACE PROCEDURE meshnode.prune(client bigint, max_rows bigint, OUT more boolean) LANGUAGE plpgsql AS $$
DECLARE
  at bigint;
  horizon bigint;
  latest bigint;
  pruned bigint;
  item record;
  rest bytea;
  budget bigint := max_rows;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);
  more := false;
  -- An idle store writes nothing, not even the lock.
  SELECT expires INTO horizon FROM meshnode.prune_horizon
  WHERE (SELECT min(expires) FROM meshnode.result_log) <= at OR (SELECT min(expires) FROM meshnode.results) <= at
    OR (SELECT min(expires) FROM meshnode.messages) <= at OR EXISTS (SELECT FROM meshnode.garbage)
  ORDER BY expires DESC LIMIT 1 FOR UPDATE SKIP LOCKED;
  IF FOUND THEN
    WITH single AS (
      DELETE FROM meshnode.results WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM meshnode.results WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED))
      RETURNING expires
    ), logged AS (
      DELETE FROM meshnode.result_log WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM meshnode.result_log WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED))
      RETURNING expires)
    SELECT max(expires), count(*) >= max_rows INTO latest, more FROM (TABLE single UNION ALL TABLE logged) gone;
    UPDATE meshnode.prune_horizon SET expires = latest WHERE expires = horizon AND horizon < latest;
    DELETE FROM meshnode.messages WHERE ctid = ANY (ARRAY(
      SELECT ctid FROM meshnode.messages WHERE expires <= at ORDER BY expires LIMIT max_rows FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS pruned = ROW_COUNT;
    FOR item IN SELECT ctid, * FROM meshnode.garbage ORDER BY incarnation, id LIMIT max_rows FOR UPDATE SKIP LOCKED LOOP
      SELECT * INTO rest, budget FROM meshnode.delete_rows(item.incarnation, item.low, item.high, budget);
      IF rest IS NULL THEN
        DELETE FROM meshnode.garbage WHERE ctid = item.ctid;
      ELSE
        UPDATE meshnode.garbage SET low = rest WHERE ctid = item.ctid;
      END IF;
      EXIT WHEN budget <= 0;
    END LOOP;
    more := more OR pruned = max_rows OR budget <= 0;
  END IF;
  COMMIT;
END $$;
