-- The check phase of commit_batch, in its order. Each check_ function takes the verdicts so far, and returns them with
-- those of the transactions that it has found to be busy or in conflict.

-- Locks the names in order. Unless wait is set, it returns the transactions that need one that is taken.
CREATE OR REPLACE FUNCTION meshnode.lock_names(names meshnode.name_lock[], wait boolean) RETURNS integer[]
LANGUAGE plpgsql AS $$
BEGIN
  RETURN ARRAY(
    SELECT needed.txn
    FROM (
      SELECT txn, slot FROM unnest(names)
      WHERE message = ''
        OR (SELECT ordered OR timer <> '' FROM meshnode.messages WHERE id = message ORDER BY created DESC LIMIT 1)
      ORDER BY slot OFFSET 0
    ) needed
    WHERE CASE WHEN wait
      THEN (SELECT true FROM meshnode.locks l WHERE l.slot = needed.slot FOR UPDATE)
      ELSE (SELECT true FROM meshnode.locks l WHERE l.slot = needed.slot FOR UPDATE SKIP LOCKED)
    END IS NULL);
END $$;

-- Is lock_names without wait, but first waits about as long as another node's commit takes. The senders to one target
-- contend all the time, and their retries would cost more.
CREATE OR REPLACE FUNCTION meshnode.try_lock_names(names meshnode.name_lock[]) RETURNS integer[]
LANGUAGE plpgsql SET lock_timeout = '25ms' AS $$
BEGIN
  RETURN meshnode.lock_names(names, wait => true);
EXCEPTION WHEN lock_not_available THEN
  RETURN meshnode.lock_names(names, wait => false);
END $$;

-- Locks a message, unless another session has. It returns null if there is no message.
CREATE OR REPLACE FUNCTION meshnode.try_lock_message(message tid) RETURNS boolean
LANGUAGE plpgsql STRICT AS $$
BEGIN
  PERFORM FROM meshnode.messages WHERE ctid = message FOR UPDATE SKIP LOCKED;
  RETURN FOUND;
END $$;

-- Locks the names. A transaction that needs one that is taken is busy.
CREATE OR REPLACE FUNCTION meshnode.check_names(names meshnode.name_lock[], wait boolean, INOUT verdicts integer[])
LANGUAGE plpgsql AS $$
DECLARE
  busy integer[];
  txn integer;
BEGIN
  busy := CASE WHEN wait THEN meshnode.lock_names(names, wait => true) ELSE meshnode.try_lock_names(names) END;
  FOREACH txn IN ARRAY busy LOOP
    verdicts[txn] := meshnode.verdict_busy();
  END LOOP;
END $$;

-- Waits for the locks of the entities, in one order for all batches, so that check_entities finds none taken. It
-- advances at, because that may take a while.
CREATE OR REPLACE FUNCTION meshnode.await_entities(changes meshnode.change[], INOUT at bigint)
LANGUAGE plpgsql AS $$
BEGIN
  PERFORM (
    SELECT true FROM meshnode.entities e WHERE e.kind = c.kind AND e.key = c.key
    ORDER BY epoch DESC LIMIT 1 FOR NO KEY UPDATE)
  FROM (SELECT kind, key FROM unnest(changes) WHERE lock ORDER BY key, kind) c;

  at := greatest(at, meshnode.clock());
END $$;

-- Locks the entities without waiting, checks their versions, and finds out what writing them involves. An array stays
-- null until it gets an element, and a missing element reads as null.
CREATE OR REPLACE FUNCTION meshnode.check_entities(
  changes meshnode.change[],
  wait boolean,
  at bigint,
  INOUT verdicts integer[],
  OUT tids tid[],                     -- by change: the entity, if it exists and is locked
  OUT incarnations bigint[],          -- by change: the owner of its rows, if it writes or discards any
  OUT logged boolean[],               -- by change: true if its results go to the log, and otherwise null
  OUT reindexed boolean[],            -- by change: true if its index entries differ from the entity's
  OUT reindexes_or_deletes integer[], -- the changes that are reindexed, or delete their entity
  OUT creates boolean)                -- true if a change writes an entity that does not exist
LANGUAGE plpgsql AS $$
DECLARE
  item record;
  i integer; -- the position of item in changes
BEGIN
  -- e is null if the entity does not exist, if another session has locked it, or if the change needs no lock.
  FOR item IN
    SELECT c.ordinality::integer AS change, c.txn, c.op, e.ctid, e.incarnation, c.has_rows,
      CASE
        WHEN e.version = c.version
          THEN meshnode.verdict_applied()
        -- These operations need an entity that exists.
        WHEN c.version = 0 AND c.op IN (meshnode.op_patch(), meshnode.op_reindex())
          THEN meshnode.verdict_conflict()
        -- Without e, read the version without a lock. It is 0 if the entity does not exist.
        WHEN c.version <> coalesce(
            e.version,
            (SELECT version FROM meshnode.entities WHERE kind = c.kind AND key = c.key ORDER BY epoch DESC LIMIT 1),
            0)
          THEN meshnode.verdict_conflict()
        -- The entity exists and has the right version, so e is null because another session has its lock.
        WHEN c.lock AND c.version <> 0
          THEN meshnode.verdict_busy()
        ELSE meshnode.verdict_applied()
      END AS verdict,
      meshnode.can_log(e.receipts, c.expires - at) AS logged,
      c.op IN (meshnode.op_put(), meshnode.op_delete(), meshnode.op_reindex())
        AND (c.index_names, c.index_values) IS DISTINCT FROM (e.index_names, e.index_values) AS reindexed
    FROM unnest(changes) WITH ORDINALITY c
    LEFT JOIN LATERAL (
      SELECT ctid, version, incarnation, index_names, index_values, receipts FROM meshnode.entities
      WHERE c.lock AND kind = c.kind AND key = c.key
      ORDER BY epoch DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED
    ) e ON true
    WHERE verdicts[c.txn] = meshnode.verdict_applied()
  LOOP
    IF item.verdict <> meshnode.verdict_applied() THEN
      verdicts[item.txn] := item.verdict;
      CONTINUE;
    END IF;
    CONTINUE WHEN item.op = meshnode.op_check() AND item.ctid IS NULL; -- No later step needs this entity.

    i := item.change;
    tids[i] := item.ctid;
    IF item.logged THEN
      logged[i] := true;
    END IF;
    IF item.ctid IS NULL THEN
      creates := true;
    END IF;
    IF item.has_rows THEN
      incarnations[i] := coalesce(item.incarnation, meshnode.new_incarnation(at));
    END IF;
    CONTINUE WHEN NOT item.reindexed AND item.op <> meshnode.op_delete();

    reindexed[i] := item.reindexed;
    reindexes_or_deletes := reindexes_or_deletes || i;

    -- A deletion also deletes the entity's timers, and would wait for one that another session has locked.
    IF item.op = meshnode.op_delete() AND NOT wait THEN
      PERFORM FROM meshnode.messages
      WHERE kind = changes[i].kind AND key = changes[i].key AND class = meshnode.class_timer()
        AND NOT meshnode.try_lock_message(ctid);
      IF FOUND THEN
        verdicts[item.txn] := meshnode.verdict_busy();
      END IF;
    END IF;
  END LOOP;
END $$;

-- Locks the existing rows that the batch overwrites or deletes. A transaction that needs one that is taken is busy.
CREATE OR REPLACE FUNCTION meshnode.check_rows(
  row_writes meshnode.row_write[], incarnations bigint[], INOUT verdicts integer[])
LANGUAGE plpgsql AS $$
DECLARE
  busy integer;
BEGIN
  FOR busy IN
    SELECT w.txn
    FROM unnest(row_writes) w,
      LATERAL (SELECT ctid FROM meshnode.rows WHERE incarnation = incarnations[w.change] AND key = w.key OFFSET 0) old
    WHERE (SELECT true FROM meshnode.rows WHERE ctid = old.ctid FOR UPDATE SKIP LOCKED) IS NULL
  LOOP
    verdicts[busy] := meshnode.verdict_busy();
  END LOOP;
END $$;

-- Looks up the messages that the batch updates, removes or sends, and checks what the updates expect. The locks on
-- their names keep their seq and status from changing. Unless wait is set, it also locks the messages themselves.
CREATE OR REPLACE FUNCTION meshnode.check_messages(
  refs meshnode.message_ref[],
  wait boolean,
  INOUT verdicts integer[],
  OUT creations bigint[], -- by ref: messages.created, which completes the primary key, if the message exists
  OUT removals integer[]) -- the refs of the timers that exist and are to be removed
LANGUAGE plpgsql AS $$
DECLARE
  item record;
BEGIN
  FOR item IN
    SELECT r.ordinality::integer AS ref, r.txn, m.ctid, m.created,
      r.status <> meshnode.status_any()
        AND (m.kind, m.key, m.seq, m.status) IS DISTINCT FROM (r.kind, r.key, r.seq, r.status) AS conflict,
      r.remove AND m.timer <> '' AND m.kind = r.kind AND m.key = r.key AS remove
    FROM unnest(refs) WITH ORDINALITY r
    LEFT JOIN LATERAL (
      SELECT ctid, created, kind, key, seq, status, timer FROM meshnode.messages
      WHERE id = r.id
      ORDER BY created DESC LIMIT 1
    ) m ON true
    WHERE verdicts[r.txn] = meshnode.verdict_applied()
  LOOP
    creations[item.ref] := item.created;
    IF item.conflict THEN
      verdicts[item.txn] := meshnode.verdict_conflict();
    ELSIF NOT wait AND NOT meshnode.try_lock_message(item.ctid) THEN
      verdicts[item.txn] := meshnode.verdict_busy();
    ELSIF item.remove THEN
      removals := removals || item.ref;
    END IF;
  END LOOP;
END $$;

-- A transaction conflicts if one of its results has expired already, or if that call id has a result that has not.
CREATE OR REPLACE FUNCTION meshnode.check_results(
  results meshnode.result[],
  tids tid[],
  at bigint,
  INOUT verdicts integer[],
  OUT expired meshnode.result[]) -- those whose call id may have an expired result that is not pruned yet
LANGUAGE plpgsql AS $$
DECLARE
  item record;
BEGIN
  -- The horizon comes from the same snapshot as the results. So an id that is pruned meanwhile is either still visible,
  -- or not after the horizon. The WHERE clause is a cheap test that most results do not pass.
  FOR item IN
    SELECT r.txn, r AS result,
      r.expires <= horizon.now
        OR old.expires > horizon.now
        OR meshnode.is_logged(r, e.receipts, horizon.now) AS conflict
    FROM (SELECT greatest(at, expires) FROM meshnode.prune_horizon ORDER BY expires DESC LIMIT 1) horizon(now)
    CROSS JOIN unnest(results) r
    LEFT JOIN LATERAL (
      SELECT expires FROM meshnode.results WHERE call = r.call AND kind = r.kind AND key = r.key OFFSET 0
    ) old ON true
    LEFT JOIN LATERAL (
      SELECT receipts FROM meshnode.entities WHERE ctid = tids[r.change] OFFSET 0
    ) e ON true
    WHERE r.expires <= horizon.now OR old.expires IS NOT NULL OR position(r.hash IN e.receipts) > 0
  LOOP
    IF item.conflict THEN
      verdicts[item.txn] := meshnode.verdict_conflict();
    ELSE
      expired := expired || item.result;
    END IF;
  END LOOP;
END $$;
