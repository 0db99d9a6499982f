-- The steps of commit_batch that concern rows, index entries and deletions.

-- Deletes rows from the start of a range while the budget lasts: each costs 1, and 1 more for every 2 KiB. Sets low to the
-- first key that remains, or to null. It never waits for a lock.
CREATE OR REPLACE FUNCTION meshnode.delete_rows(of_incarnation bigint, INOUT low bytea, high bytea, INOUT budget bigint) LANGUAGE plpgsql AS $$
DECLARE
  item record;
  tids tid[];
BEGIN
  FOR item IN
    SELECT ctid, length(value) AS size FROM meshnode.rows WHERE incarnation = of_incarnation AND key >= low AND key < high
    ORDER BY key LIMIT budget FOR UPDATE SKIP LOCKED
  LOOP
    tids := tids || item.ctid;
    budget := budget - 1 - item.size / 2048;
    EXIT WHEN budget <= 0;
  END LOOP;
  DELETE FROM meshnode.rows WHERE ctid = ANY (tids);
  low := (SELECT key FROM meshnode.rows WHERE incarnation = of_incarnation AND key >= low AND key < high ORDER BY key LIMIT 1);
END $$;

-- Deletes a few rows of a range, and leaves the rest to prune.
CREATE OR REPLACE FUNCTION meshnode.discard(of_incarnation bigint, low bytea, high bytea) RETURNS void LANGUAGE plpgsql STRICT AS $$
BEGIN
  low := (meshnode.delete_rows(of_incarnation, low, high, 16)).low;
  IF low IS NOT NULL THEN
    INSERT INTO meshnode.garbage (incarnation, low, high) VALUES (of_incarnation, low, high);
  END IF;
END $$;

-- Writes the index entries in which c differs from the entity at old, which may be null.
CREATE OR REPLACE FUNCTION meshnode.write_entries(c meshnode.change, old tid, at bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  names bytea[];
  vals bytea[];
BEGIN
  SELECT index_names, index_values INTO names, vals FROM meshnode.entities WHERE ctid = old;
  FOR i IN 1..coalesce(cardinality(names), 0) LOOP
    CONTINUE WHEN vals[i] IN ('', c.index_values[array_position(c.index_names, names[i])]);
    DELETE FROM meshnode.index_entries WHERE ctid = (
      SELECT ctid FROM meshnode.index_entries WHERE kind = c.kind AND name = names[i] AND value = vals[i] AND key = c.key
      ORDER BY created DESC LIMIT 1);
  END LOOP;
  FOR i IN 1..coalesce(cardinality(c.index_names), 0) LOOP
    CONTINUE WHEN c.index_values[i] IN ('', vals[array_position(names, c.index_names[i])]);
    INSERT INTO meshnode.index_entries VALUES (at, c.kind, c.index_names[i], c.index_values[i], c.key);
  END LOOP;
END $$;

-- Deletes the entity at old, which may be null, with its timers and rows. Its logged results move to the table.
CREATE OR REPLACE FUNCTION meshnode.delete_entity(c meshnode.change, old tid, at bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  e record;
BEGIN
  DELETE FROM meshnode.messages WHERE kind = c.kind AND key = c.key AND class = 1;
  DELETE FROM meshnode.entities WHERE ctid = old RETURNING incarnation, meshnode.trim_receipts(receipts, at - lifetime) AS receipts INTO e;
  PERFORM meshnode.discard(e.incarnation, '', decode(repeat('ff', 1101), 'hex')); -- longer than store.MaxRowKey
  IF e.receipts <> '' THEN
    INSERT INTO meshnode.results AS o (kind, key, call, value, expires)
    SELECT DISTINCT ON (call) kind, key, call, value, expires FROM meshnode.logged_results(c.kind, c.key, e.receipts, NULL)
    WHERE expires > at - 1500000 ORDER BY call, expires DESC -- the clock may step back
    ON CONFLICT (call, kind, key) DO UPDATE SET value = excluded.value, expires = excluded.expires WHERE o.expires < excluded.expires;
  END IF;
END $$;
