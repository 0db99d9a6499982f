-- The reads. A STABLE function uses the snapshot of the statement that calls it.

-- Returns the keys and values of a page of rows. It stops after the row that exceeds max_bytes. Only one half of the
-- union runs, and each half reads the index in its own direction.
CREATE OR REPLACE FUNCTION meshnode.read_rows(
  owner bigint, q meshnode.read, max_bytes bigint, OUT keys bytea[], OUT vals bytea[])
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
  item record;
BEGIN
  FOR item IN
    (SELECT key, value FROM meshnode.rows
     WHERE NOT q.backward AND incarnation = owner AND key >= q.low AND key < q.high
     ORDER BY key LIMIT q.max_rows)
    UNION ALL
    (SELECT key, value FROM meshnode.rows
     WHERE q.backward AND incarnation = owner AND key >= q.low AND key < q.high
     ORDER BY key DESC LIMIT q.max_rows)
  LOOP
    keys := keys || item.key;
    vals := vals || item.value;
    max_bytes := max_bytes - length(item.key) - length(item.value);
    EXIT WHEN max_bytes <= 0;
  END LOOP;
END $$;

-- Returns one row for each read that finds a record, all from one snapshot. n is the position of the read, from 1, and
-- the Go type loaded describes the other columns. A last row has the position 0, and store time as its number.
CREATE OR REPLACE FUNCTION meshnode.load(client bigint, page_bytes bigint, reads meshnode.read[])
RETURNS TABLE (n bigint, number bigint, schema bigint, data bytea, meta bytea, keys bytea[], vals bytea[])
LANGUAGE plpgsql AS $$
DECLARE
  at bigint;
BEGIN
  at := meshnode.begin_call(client);

  RETURN QUERY
  SELECT q.ordinality, answer.*
  FROM unnest(reads) WITH ORDINALITY q
  LEFT JOIN LATERAL (
    SELECT * FROM meshnode.entities
    WHERE q.type <> meshnode.type_message() AND kind = q.kind AND key = q.key
    ORDER BY epoch DESC LIMIT 1
  ) e ON true,
  LATERAL (
    -- An entity.
    SELECT e.version, e.schema, e.state, e.meta, e.index_names, e.index_values
    WHERE q.type = meshnode.type_entity() AND e.version <> q.known

    -- An entity that the caller already has in this version.
    UNION ALL
    SELECT e.version, 0, NULL, NULL, NULL, NULL
    WHERE q.type = meshnode.type_entity() AND e.version = q.known

    -- A page of an entity's rows.
    UNION ALL
    SELECT e.version, 0, NULL, NULL, page.keys, page.vals
    FROM meshnode.read_rows(e.incarnation, reads[q.ordinality], page_bytes) page
    WHERE q.type = meshnode.type_rows() AND e.version IS NOT NULL

    -- A result in the table. The subtraction keeps the planner from using the index on expires.
    UNION ALL
    SELECT r.expires, 0, r.value, NULL, NULL, NULL
    FROM meshnode.results r
    WHERE q.type = meshnode.type_result() AND r.call = q.id AND r.kind = q.kind AND r.key = q.key AND r.expires - at > 0

    -- A result in the log.
    UNION ALL
    SELECT r.expires, 0, r.value, NULL, NULL, NULL
    FROM meshnode.logged_results(q.kind, q.key, e.receipts, q.hash) r
    WHERE q.type = meshnode.type_result() AND position(q.hash IN e.receipts) > 0 AND r.call = q.id AND r.expires > at

    -- A message. A read without a target accepts any.
    UNION ALL
    SELECT 0, 0, m.data, NULL, NULL, NULL
    FROM (
      SELECT record_send(m) AS data, kind, key, expires FROM meshnode.messages m
      WHERE id = q.id
      ORDER BY created DESC LIMIT 1
    ) m
    WHERE q.type = meshnode.type_message()
      AND coalesce(m.expires > at, true)
      AND (q.kind, q.key) IN (('', ''), (m.kind, m.key))

    LIMIT 1
  ) answer;

  n := 0;
  number := at;
  schema := 0;
  RETURN NEXT;
END $$;

-- Returns the kind's values in the index entities_coverage that lack index_name. Each value is the kind, followed by
-- the index names of an entity. It takes one lookup for each distinct value, however many entities there are.
CREATE OR REPLACE FUNCTION meshnode.sets_without(of_kind bytea, index_name bytea) RETURNS SETOF bytea[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
  names bytea[];
BEGIN
  SELECT array_prepend(kind, index_names) INTO names FROM meshnode.entities
  WHERE array_prepend(kind, index_names) >= ARRAY[of_kind]
  ORDER BY 1 LIMIT 1;

  WHILE names[1] = of_kind LOOP
    IF index_name <> ALL (names[2:]) THEN
      RETURN NEXT names;
    END IF;

    SELECT array_prepend(kind, index_names) INTO names FROM meshnode.entities
    WHERE array_prepend(kind, index_names) > names
    ORDER BY 1 LIMIT 1;
  END LOOP;
END $$;

-- Lists the entities of a kind by key. Unless lacking is empty, it lists only those without an entry in that index.
CREATE OR REPLACE FUNCTION meshnode.scan(
  client bigint, of_kind bytea, low bytea, high bytea, lacking bytea, max_rows bigint)
RETURNS TABLE (key bytea, version bigint, schema bigint)
LANGUAGE plpgsql AS $$
BEGIN
  PERFORM meshnode.begin_call(client);
  IF lacking = '' THEN
    RETURN QUERY
    SELECT e.key, e.version, e.schema FROM meshnode.entities e
    WHERE e.kind = of_kind AND e.key BETWEEN low AND high
    ORDER BY e.key LIMIT max_rows;
  ELSE
    -- The expressions are those of the index entities_coverage.
    RETURN QUERY
    SELECT page.*
    FROM meshnode.sets_without(of_kind, lacking) names,
      LATERAL (
        SELECT e.key, e.version, e.schema FROM meshnode.entities e
        WHERE array_prepend(e.kind, e.index_names) = names AND e.key || ''::bytea BETWEEN low AND high
        ORDER BY e.key || ''::bytea LIMIT max_rows
      ) page
    ORDER BY page.key LIMIT max_rows;
  END IF;
END $$;

-- Reads an index from (start_value, start_key) towards the value stop. The lower bound is inclusive, and the upper one
-- is not.
CREATE OR REPLACE FUNCTION meshnode.find(
  client bigint,
  of_kind bytea,
  index_name bytea,
  backward boolean,
  start_value bytea,
  start_key bytea,
  stop bytea,
  max_rows bigint,
  OUT incomplete boolean, -- an entity of the kind has no entry in the index yet
  OUT keys bytea[],
  OUT vals bytea[])
LANGUAGE plpgsql AS $$
BEGIN
  PERFORM meshnode.begin_call(client);
  SELECT EXISTS (SELECT FROM meshnode.sets_without(of_kind, index_name)), array_agg(key), array_agg(value)
  INTO incomplete, keys, vals
  FROM (
    (SELECT key, value FROM meshnode.index_entries
     WHERE NOT backward AND kind = of_kind AND name = index_name
       AND (value, key) >= (start_value, start_key) AND value < stop
     ORDER BY value, key LIMIT max_rows)
    UNION ALL
    (SELECT key, value FROM meshnode.index_entries
     WHERE backward AND kind = of_kind AND name = index_name
       AND (value, key) < (start_value, start_key) AND value >= stop
     ORDER BY value DESC, key DESC LIMIT max_rows)
  ) page;
END $$;

-- Lists messages by seq, without their bodies and replies. A null of_kind selects all targets.
CREATE OR REPLACE FUNCTION meshnode.list_messages(
  client bigint, of_status bigint, of_kind bytea, of_key bytea, timers boolean, after bigint, max_rows bigint)
RETURNS SETOF bytea
LANGUAGE plpgsql AS $$
DECLARE
  at bigint;
  m meshnode.messages;
BEGIN
  at := meshnode.begin_call(client);
  PERFORM set_config('enable_sort', 'off', true); -- Each range must come from its index in order.

  -- The query merges up to three ranges of an index. For all targets, part is each of the three statuses. For one
  -- target, it is each of the three classes.
  FOR m IN
    SELECT page.*
    FROM generate_series(1, 3) part,
      LATERAL (
        (SELECT * FROM meshnode.messages
         WHERE of_kind IS NULL AND of_status IN (meshnode.status_any(), part)
           AND status = part AND seq > after
           AND (NOT timers OR timer <> '') AND coalesce(expires > at, true)
         ORDER BY seq LIMIT max_rows)
        UNION ALL
        (SELECT * FROM meshnode.messages
         WHERE of_kind IS NOT NULL AND (NOT timers OR part = meshnode.class_timer())
           AND kind = of_kind AND key = of_key AND class = part AND seq > after
           AND of_status IN (meshnode.status_any(), status) AND coalesce(expires > at, true)
         ORDER BY seq LIMIT max_rows)
      ) page
    ORDER BY page.seq LIMIT max_rows
  LOOP
    m.body := '';
    m.reply := '';
    RETURN NEXT record_send(m);
  END LOOP;
END $$;
