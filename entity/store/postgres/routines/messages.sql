-- The steps of commit_batch that write messages. check_messages describes creations and removals.

-- Unblocks the target's first pending ordered message, whose seq is at least low. Without enable_sort = off, the plan
-- may sort all of them instead of reading the first from the index.
CREATE OR REPLACE FUNCTION meshnode.unblock(of_kind bytea, of_key bytea, low bigint) RETURNS void
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
  head record;
BEGIN
  SELECT id, created, blocked INTO head FROM meshnode.messages
  WHERE kind = of_kind AND key = of_key AND class = meshnode.class_ordered() AND seq >= low
  ORDER BY seq LIMIT 1;

  IF head.blocked THEN
    UPDATE meshnode.messages SET blocked = false WHERE id = head.id AND created = head.created;
  END IF;
END $$;

-- Reports whether the target has a pending ordered message.
CREATE OR REPLACE FUNCTION meshnode.has_ordered(of_kind bytea, of_key bytea) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
  PERFORM FROM meshnode.messages
  WHERE kind = of_kind AND key = of_key AND class = meshnode.class_ordered()
  ORDER BY seq DESC LIMIT 1;
  RETURN FOUND;
END $$;

-- Applies the updates as store.Update describes them, and then unblocks the ordered messages whose turn has come.
CREATE OR REPLACE FUNCTION meshnode.update_messages(
  updates meshnode.message_update[], verdicts integer[], creations bigint[], at bigint) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  item record;
  prior record; -- the message before its update
  -- These are the arguments for the calls of unblock.
  kinds bytea[];
  keys bytea[];
  lows bigint[];
BEGIN
  -- A retry makes a dead letter pending again, behind the other messages of its target.
  FOR item IN
    SELECT *, u.old = meshnode.status_dead() AND u.new = meshnode.status_pending() AS retry
    FROM unnest(updates) u
    WHERE verdicts[u.txn] = meshnode.verdict_applied()
  LOOP
    IF item.new = meshnode.status_done() AND item.delay = 0 THEN
      DELETE FROM meshnode.messages WHERE id = item.id AND created = creations[item.ref]
      RETURNING kind, key, seq, ordered, blocked INTO prior;
    ELSE
      SELECT kind, key, seq, ordered, blocked INTO prior FROM meshnode.messages
      WHERE id = item.id AND created = creations[item.ref];

      UPDATE meshnode.messages SET
        status = item.new,
        claimed = item.claimed,
        crashes = item.crashes,
        code = item.code,
        error = item.error,
        reply = item.reply,
        body = CASE WHEN item.old = meshnode.status_done() THEN '' ELSE body END,
        next_attempt = CASE WHEN item.new = meshnode.status_pending() THEN at + item.delay ELSE next_attempt END,
        expires = CASE WHEN item.new = meshnode.status_done() THEN at + item.delay END,
        seq = CASE WHEN item.retry THEN nextval('meshnode.message_seq') ELSE seq END,
        due = CASE WHEN item.retry THEN at + item.delay ELSE due END,
        attempts = CASE
          WHEN item.retry THEN 0
          WHEN item.old = meshnode.status_unattempted() THEN greatest(attempts - 1, 0)
          ELSE attempts
        END,
        blocked = CASE WHEN item.retry THEN ordered ELSE blocked AND item.new = meshnode.status_pending() END
      WHERE id = item.id AND created = creations[item.ref];
    END IF;

    -- A retried message may be the only one of its target. If the first one is no longer pending, the next follows.
    IF prior.ordered AND (
      item.retry
      OR (item.old = meshnode.status_pending() AND item.new <> meshnode.status_pending() AND NOT prior.blocked)
    ) THEN
      kinds := kinds || prior.kind;
      keys := keys || prior.key;
      lows := lows || CASE WHEN item.retry THEN 0 ELSE prior.seq END;
    END IF;
  END LOOP;

  IF lows IS NOT NULL THEN
    PERFORM meshnode.unblock(kind, key, low) FROM unnest(kinds, keys, lows) target(kind, key, low);
  END IF;
END $$;

-- Deletes the timers that check_messages has listed in removals.
CREATE OR REPLACE FUNCTION meshnode.remove_timers(
  refs meshnode.message_ref[], removals integer[], verdicts integer[], creations bigint[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  i integer;
BEGIN
  FOREACH i IN ARRAY removals LOOP
    DELETE FROM meshnode.messages
    WHERE id = refs[i].id AND created = creations[i] AND verdicts[refs[i].txn] = meshnode.verdict_applied();
  END LOOP;
END $$;

-- Inserts the new messages, and skips those whose id is in use.
CREATE OR REPLACE FUNCTION meshnode.send_messages(
  sends meshnode.new_message[],
  payload bytea,
  verdicts integer[],
  creations bigint[],
  at bigint,
  OUT skipped integer[]) -- the transaction of each skipped message
LANGUAGE plpgsql AS $$
DECLARE
  item record;
  skipped_refs integer[];
BEGIN
  -- A message replaces one that has expired, and a timer replaces a timer of the same target.
  FOR item IN
    SELECT s.txn, s.ref, s.id,
      old.expires <= at OR (old.timer <> '' AND s.timer <> '' AND old.kind = s.kind AND old.key = s.key) AS replace
    FROM unnest(sends) s,
      LATERAL (
        SELECT m.expires, m.timer, m.kind, m.key FROM meshnode.messages m
        WHERE m.id = s.id AND m.created = creations[s.ref] OFFSET 0
      ) old
    WHERE verdicts[s.txn] = meshnode.verdict_applied()
  LOOP
    IF item.replace THEN
      DELETE FROM meshnode.messages WHERE id = item.id AND created = creations[item.ref];
    ELSE
      skipped_refs := skipped_refs || item.ref;
      skipped := skipped || item.txn;
    END IF;
  END LOOP;

  -- An ordered message is blocked if its target has an earlier one, in this batch or in the table.
  INSERT INTO meshnode.messages (
    seq, created,
    due, next_attempt,
    ordered, blocked,
    id, kind, key, method, timer, header, body)
  SELECT
    nextval('meshnode.message_seq'), at,
    coalesce(s.due, at + s.delay), coalesce(s.due, at + s.delay),
    s.ordered, s.ordered AND (s.place > 1 OR meshnode.has_ordered(s.kind, s.key)),
    s.id, s.kind, s.key, s.method, s.timer, s.header, substr(payload, s.start, s.size)
  FROM (
    SELECT *, row_number() OVER (PARTITION BY kind, key, ordered ORDER BY ref) AS place
    FROM unnest(sends)
    WHERE verdicts[txn] = meshnode.verdict_applied() AND ref NOT IN (SELECT unnest(skipped_refs))
    ORDER BY ref
  ) s;
END $$;
