-- The reads. clock.sql has the routines that all calls share.

-- Returns one row for each read, all from one snapshot. A read with an id selects a message, and
-- one with a call selects a result.
CREATE OR REPLACE FUNCTION meshnode.load(client bigint, kinds bytea[], keys bytea[], calls bytea[], ids bytea[])
RETURNS TABLE (at bigint, version_or_expiry bigint, state_schema bigint, data bytea) LANGUAGE plpgsql AS $$
BEGIN
  at := meshnode.begin_call(client);
  RETURN QUERY
  SELECT at, coalesce(v.number, 0), coalesce(v.schema, 0), v.data
  FROM unnest(kinds, keys, calls, ids) WITH ORDINALITY q(kind, key, call, id, n)
  LEFT JOIN LATERAL (
    SELECT e.version, e.schema, e.state FROM meshnode.entities e
    WHERE q.id = '' AND q.call = '' AND e.kind = q.kind AND e.key = q.key
    UNION ALL
    SELECT r.expires, 0, r.value FROM meshnode.results r
    WHERE q.id = '' AND q.call <> '' AND r.call = q.call AND r.kind = q.kind AND r.key = q.key
      AND r.expires - at > 0
    UNION ALL
    SELECT m.seq, 0, record_send(m) FROM meshnode.messages m
    WHERE q.id <> '' AND m.id = q.id AND coalesce(m.expires > at, true)
    LIMIT 1
  ) v(number, schema, data) ON true
  ORDER BY q.n;
END $$;

CREATE OR REPLACE FUNCTION meshnode.scan(client bigint, of_kind bytea, low bytea, high bytea, max_rows bigint)
RETURNS TABLE (key bytea, version bigint, schema bigint) LANGUAGE plpgsql AS $$
BEGIN
  PERFORM meshnode.begin_call(client);
  RETURN QUERY SELECT e.key, e.version, e.schema FROM meshnode.entities e
  WHERE e.kind = of_kind AND e.key BETWEEN low AND high ORDER BY e.key LIMIT max_rows;
END $$;

-- Merges up to three index ranges. A null of_kind selects all targets.
CREATE OR REPLACE FUNCTION meshnode.list_messages(
  client bigint, of_status bigint, of_kind bytea, of_key bytea, timers boolean, after bigint, max_rows bigint)
RETURNS SETOF bytea LANGUAGE plpgsql AS $$
DECLARE
  at bigint;
  m meshnode.messages;
BEGIN
  at := meshnode.begin_call(client);
  PERFORM set_config('enable_sort', 'off', true); -- a range must come from its index in order
  FOR m IN
    SELECT page.* FROM generate_series(1, 3) part, LATERAL (
      (SELECT * FROM meshnode.messages
       WHERE of_kind IS NULL AND of_status IN (0, part) AND status = part AND seq > after
         AND (NOT timers OR timer <> '') AND coalesce(expires > at, true)
       ORDER BY seq LIMIT max_rows)
      UNION ALL
      (SELECT * FROM meshnode.messages
       WHERE of_kind IS NOT NULL AND (NOT timers OR part = 1)
         AND kind = of_kind AND key = of_key AND class = part AND seq > after
         AND of_status IN (0, status) AND coalesce(expires > at, true)
       ORDER BY seq LIMIT max_rows)
    ) page ORDER BY page.seq LIMIT max_rows
  LOOP
    m.body := '';
    m.reply := '';
    RETURN NEXT record_send(m);
  END LOOP;
END $$;

CREATE OR REPLACE FUNCTION meshnode.backlog(
  client bigint, max_count bigint, OUT at bigint, OUT deliverable bigint, OUT oldest bigint, OUT dead bigint)
LANGUAGE plpgsql AS $$
BEGIN
  at := meshnode.begin_call(client);
  SELECT count(*), min(ready),
    (SELECT count(*) FROM (SELECT FROM meshnode.messages WHERE status = 3 LIMIT max_count) d)
  INTO deliverable, oldest, dead
  FROM (SELECT ready FROM meshnode.messages WHERE ready <= at ORDER BY ready LIMIT max_count) r;
END $$;
