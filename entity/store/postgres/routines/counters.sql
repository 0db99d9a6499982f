-- Logical replication copies tables, but no sequences. Behind a pooler, a node cannot even tell that the server has
-- changed. So no routine trusts a sequence to be ahead of the data. Nodes of the previous release run these routines too.
--
-- The identity columns need no care. result_log.id follows the time in its key. A repeated garbage.id fails the
-- statement, and the retry draws the next one.

-- Returns an incarnation that no entity has had: store time in milliseconds, followed by 20 bits of a sequence. Store
-- time is kept in a table, so it moves with the data. Release 0.4 used the sequence alone, whose values are far smaller.
CREATE OR REPLACE FUNCTION meshnode.new_incarnation(at bigint) RETURNS bigint LANGUAGE sql AS $$
  SELECT ((at / 1000) << 20) | (nextval('meshnode.incarnations') % (1 << 20))
$$;

-- Returns whether a message has a seq that the sequence has yet to reach. It reads only the empty ends of an index. The
-- statement's snapshot is older than its reading of the sequence, so concurrent sends cause no false alarm.
CREATE OR REPLACE FUNCTION meshnode.is_message_seq_behind() RETURNS boolean LANGUAGE plpgsql SET enable_sort = off AS $$
BEGIN
  PERFORM FROM meshnode.messages
  WHERE status = ANY ('{1,2,3}') AND seq > (SELECT coalesce(pg_sequence_last_value('meshnode.message_seq'), 0))
  ORDER BY status, seq LIMIT 1;
  RETURN FOUND;
END $$;

-- Raises the sequence to the highest seq. Only statements that write messages draw from the sequence, so the lock
-- excludes them all.
CREATE OR REPLACE FUNCTION meshnode.raise_message_seq() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF NOT has_sequence_privilege('meshnode.message_seq', 'UPDATE') THEN
    RAISE 'the sequence meshnode.message_seq is behind the messages; to let the store raise it, run: '
      'GRANT UPDATE ON SEQUENCE meshnode.message_seq TO %', quote_ident(current_user)
      USING ERRCODE = 'insufficient_privilege';
  END IF;
  LOCK TABLE meshnode.messages IN SHARE ROW EXCLUSIVE MODE;
  PERFORM setval('meshnode.message_seq', greatest(
    nextval('meshnode.message_seq'),
    (SELECT max((SELECT max(seq) FROM meshnode.messages WHERE status = s)) FROM generate_series(1, 3) s)));
END $$;
