-- Claims, and the steps of commit_batch that concern messages. It describes their arguments.

-- Unblocks the target's first pending ordered message, whose seq is at least low. Without the setting, the plan may sort
-- all of them.
CREATE OR REPLACE FUNCTION meshnode.unblock(of_kind bytea, of_key bytea, low bigint) RETURNS void
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
  head record;
BEGIN
  SELECT id, created, blocked INTO head FROM meshnode.messages
  WHERE kind = of_kind AND key = of_key AND class = 2 AND seq >= low ORDER BY seq LIMIT 1;
  IF head.blocked THEN
    UPDATE meshnode.messages SET blocked = false WHERE id = head.id AND created = head.created;
  END IF;
END $$;

CREATE OR REPLACE FUNCTION meshnode.has_ordered(of_kind bytea, of_key bytea) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
  PERFORM FROM meshnode.messages WHERE kind = of_kind AND key = of_key AND class = 2 ORDER BY seq DESC LIMIT 1;
  RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION meshnode.update_messages(
  updates meshnode.message_update[], verdicts integer[], creations bigint[], at bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  item record;
  m record;
  kinds bytea[]; -- with keys and lows, the arguments of unblock
  keys bytea[];
  lows bigint[];
BEGIN
  FOR item IN SELECT *, u.old = 3 AND u.new = 1 AS retry FROM unnest(updates) u WHERE verdicts[u.txn] = 0 LOOP
    IF item.new = 2 AND item.delay = 0 THEN
      DELETE FROM meshnode.messages WHERE id = item.id AND created = creations[item.ref]
      RETURNING kind, key, seq, ordered, blocked INTO m;
    ELSE
      SELECT kind, key, seq, ordered, blocked INTO m FROM meshnode.messages WHERE id = item.id AND created = creations[item.ref];
      UPDATE meshnode.messages SET
        status = item.new, claimed = item.claimed, crashes = item.crashes, code = item.code,
        error = item.error, reply = item.reply,
        next_attempt = CASE WHEN item.new = 1 THEN at + item.delay ELSE next_attempt END,
        expires = CASE WHEN item.new = 2 THEN at + item.delay END,
        seq = CASE WHEN item.retry THEN nextval('meshnode.message_seq') ELSE seq END,
        due = CASE WHEN item.retry THEN at + item.delay ELSE due END,
        attempts = CASE WHEN item.retry THEN 0 ELSE attempts END,
        blocked = CASE WHEN item.retry THEN ordered ELSE blocked AND item.new = 1 END
      WHERE id = item.id AND created = creations[item.ref];
    END IF;
    IF m.ordered AND (item.retry OR item.old = 1 AND item.new <> 1 AND NOT m.blocked) THEN
      kinds := kinds || m.kind;
      keys := keys || m.key;
      lows := lows || CASE WHEN item.retry THEN 0 ELSE m.seq END;
    END IF;
  END LOOP;
  IF lows IS NOT NULL THEN
    PERFORM meshnode.unblock(kind, key, low) FROM unnest(kinds, keys, lows) t(kind, key, low);
  END IF;
END $$;

CREATE OR REPLACE FUNCTION meshnode.send_messages(
  sends meshnode.new_message[], payload bytea, verdicts integer[], creations bigint[], at bigint, OUT skipped integer[])
LANGUAGE plpgsql AS $$
DECLARE
  item record;
  existing integer[]; -- the refs of the skipped messages
BEGIN
  FOR item IN
    SELECT s.txn, s.ref, s.id, old.expires <= at OR old.timer <> '' AND s.timer <> '' AND old.kind = s.kind AND old.key = s.key AS replace
    FROM unnest(sends) s,
      LATERAL (SELECT m.expires, m.timer, m.kind, m.key FROM meshnode.messages m WHERE m.id = s.id AND m.created = creations[s.ref] OFFSET 0) old
    WHERE verdicts[s.txn] = 0
  LOOP
    IF item.replace THEN
      DELETE FROM meshnode.messages WHERE id = item.id AND created = creations[item.ref];
    ELSE
      existing := existing || item.ref;
      skipped := skipped || item.txn;
    END IF;
  END LOOP;
  INSERT INTO meshnode.messages (seq, created, due, next_attempt, ordered, blocked, id, kind, key, method, timer, header, body)
  SELECT nextval('meshnode.message_seq'), at, coalesce(s.due, at + s.delay), coalesce(s.due, at + s.delay), s.ordered,
    s.ordered AND (s.place > 1 OR meshnode.has_ordered(s.kind, s.key)),
    s.id, s.kind, s.key, s.method, s.timer, s.header, substr(payload, s.start, s.size)
  FROM (
    SELECT *, row_number() OVER (PARTITION BY kind, key, ordered ORDER BY ref) AS place FROM unnest(sends)
    WHERE verdicts[txn] = 0 AND ref NOT IN (SELECT unnest(existing)) ORDER BY ref) s;
END $$;

-- Stops early when the messages exceed max_bytes.
CREATE OR REPLACE PROCEDURE meshnode.claim(
  client bigint, max_rows bigint, max_bytes bigint, lease bigint, OUT at bigint, OUT next_ready bigint, OUT claims bytea[])
LANGUAGE plpgsql AS $$
DECLARE
  m meshnode.messages;
  item record;
  tids tid[];
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);
  FOR item IN SELECT ctid, stored FROM meshnode.messages stored WHERE ready <= at ORDER BY ready, seq LIMIT max_rows FOR UPDATE SKIP LOCKED LOOP
    m := item.stored;
    m.attempts := m.attempts + 1;
    tids := tids || item.ctid;
    claims := claims || record_send(m);
    max_bytes := max_bytes - length(m.body) - length(m.header) - length(m.reply) - length(m.error);
    EXIT WHEN max_bytes <= 0;
  END LOOP;
  SELECT ready INTO next_ready FROM meshnode.messages
  WHERE ready IS NOT NULL AND ctid NOT IN (SELECT unnest(tids)) ORDER BY ready LIMIT 1;
  IF tids IS NOT NULL THEN
    UPDATE meshnode.messages SET attempts = attempts + 1, claimed = true, next_attempt = at + lease WHERE ctid = ANY (tids);
  END IF;
  COMMIT;
END $$;
