-- These rules hold for all routines.
--
-- The writes are procedures that commit before they return, so that no lock is held while the server waits for the
-- client to send the rest of its request or to read the reply. They need a new snapshot after each lock, so they switch
-- to READ COMMITTED.
--
-- No statement joins a table, except by ctid, because a plan made for an empty table may scan all of it. A lookup is a
-- subquery that the planner cannot flatten, which OFFSET 0 ensures where there is no LIMIT.
--
-- A lookup of an entity or a message ends with ORDER BY ... DESC LIMIT 1, although only one row can match. That skips
-- the old versions that the index may still have; migrations/3.sql explains it.

-- Applies transactions that do not depend on each other; see splitRounds. migrations/3.sql describes the types of the
-- lists. An empty list is null, and its step is skipped, because starting a statement is much of the cost.
--
-- A transaction that writes locks everything that it checks. A read-only transaction reads a single snapshot.
-- Locks are taken in a fixed order: names, entities, messages, the version floor. Unless wait is set, a
-- transaction that finds a lock taken is reported as busy. It still waits for the version floor, an index entry,
-- or the message that it unblocks.
--
-- Invariant: only the check phase changes a verdict. The later phases apply all of a transaction whose verdict is still
-- verdict_applied, and nothing of any other.
CREATE OR REPLACE PROCEDURE meshnode.commit_batch(
  client bigint,
  txns bigint,   -- the number of transactions
  wait boolean,
  payload bytea, -- the large values, which each unnest would otherwise copy to a temporary file
  names meshnode.name_lock[],
  changes meshnode.change[],
  results meshnode.result[],
  row_writes meshnode.row_write[],
  discards meshnode.row_range[],
  refs meshnode.message_ref[],
  updates meshnode.message_update[],
  sends meshnode.new_message[],
  locate boolean,
  OUT wal bytea,          -- the wal_position, if locate is set
  OUT at bigint,          -- store time
  OUT new_version bigint, -- a write gets this version, or its min_version if that is greater
  OUT verdicts integer[], -- by transaction
  OUT skipped integer[])  -- the transaction of each skipped message
LANGUAGE plpgsql AS $$
DECLARE
  locked record;             -- what check_entities has found
  checked record;            -- what check_messages or check_results has found
  creations bigint[];        -- see check_messages
  removals integer[];        -- see check_messages
  expired meshnode.result[]; -- see check_results
  deleted bigint;            -- the highest version of an entity that this batch deletes
  floor_version bigint;      -- the version floor; null unless this batch creates or deletes an entity
  unused text;               -- takes the result of a step that has none, because an assignment is faster than PERFORM
BEGIN
  -- Phase 1: begin.
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  IF names IS NOT NULL AND NOT pg_is_in_recovery() THEN
    -- A name is locked through the row of its slot. A new row is committed first, because others cannot skip an
    -- uncommitted one. The table is unlogged, so that commit waits for no disk.
    INSERT INTO meshnode.locks SELECT DISTINCT slot FROM unnest(names) ORDER BY slot ON CONFLICT DO NOTHING;
    IF FOUND THEN
      COMMIT AND CHAIN;
    END IF;
  END IF;
  at := meshnode.begin_call(client);
  IF (sends IS NOT NULL OR updates IS NOT NULL) AND meshnode.is_message_seq_behind() THEN
    unused := meshnode.raise_message_seq();
    COMMIT AND CHAIN; -- releases the lock on the table before any other lock is taken
    at := meshnode.begin_call(client);
  END IF;
  verdicts := array_fill(meshnode.verdict_applied(), ARRAY[txns::integer]);

  -- Phase 2: lock, and check the preconditions. See checks.sql.
  IF names IS NOT NULL THEN
    verdicts := meshnode.check_names(names, wait, verdicts);
  END IF;
  IF wait THEN
    at := meshnode.await_entities(changes, at);
  END IF;
  locked := meshnode.check_entities(changes, wait, at, verdicts);
  verdicts := locked.verdicts;
  IF row_writes IS NOT NULL AND NOT wait THEN
    verdicts := meshnode.check_rows(row_writes, locked.incarnations, verdicts);
  END IF;
  IF refs IS NOT NULL THEN
    checked := meshnode.check_messages(refs, wait, verdicts);
    verdicts := checked.verdicts;
    creations := checked.creations;
    removals := checked.removals;
  END IF;
  IF results IS NOT NULL THEN
    checked := meshnode.check_results(results, locked.tids, at, verdicts);
    verdicts := checked.verdicts;
    expired := checked.expired;
  END IF;

  -- Phase 3: update messages. This precedes the deletion of their targets, which deletes timers. See messages.sql.
  IF updates IS NOT NULL THEN
    unused := meshnode.update_messages(updates, verdicts, creations, at);
  END IF;

  -- Phase 4: write the entities, their index entries and their rows. See entities.sql.
  IF locked.reindexes_or_deletes IS NOT NULL THEN
    deleted := meshnode.reindex_and_delete(
      changes, locked.reindexes_or_deletes, locked.tids, locked.reindexed, verdicts, at);
  END IF;
  IF locked.creates OR deleted > 0 THEN
    SELECT version INTO floor_version FROM meshnode.version_floor ORDER BY version DESC LIMIT 1;
  END IF;
  new_version := greatest(at, floor_version + 1); -- greatest ignores a null
  IF locked.creates THEN
    unused := meshnode.create_entities(changes, payload, locked.incarnations, verdicts, new_version);
  END IF;
  IF locked.tids IS NOT NULL THEN
    unused := meshnode.update_entities(
      changes, payload, locked.tids, locked.incarnations, locked.reindexed, locked.logged, verdicts, at, new_version);
  END IF;
  IF row_writes IS NOT NULL OR discards IS NOT NULL THEN
    unused := meshnode.write_rows(row_writes, discards, payload, locked.incarnations, verdicts);
  END IF;

  -- Phase 5: store the results. See results.sql.
  IF results IS NOT NULL THEN
    unused := meshnode.write_results(results, expired, locked.logged, verdicts, at);
  END IF;

  -- Phase 6: remove timers, and send messages. See messages.sql.
  IF removals IS NOT NULL THEN
    unused := meshnode.remove_timers(refs, removals, verdicts, creations);
  END IF;
  IF sends IS NOT NULL THEN
    skipped := meshnode.send_messages(sends, payload, verdicts, creations, at);
  END IF;

  -- Phase 7: commit. All batches share the version floor, so it is locked last.
  IF deleted > floor_version THEN
    unused := meshnode.raise_version_floor(floor_version, deleted);
  END IF;
  IF locate AND meshnode.verdict_applied() = ANY (verdicts) THEN
    wal := meshnode.wal_position();
  END IF;
  COMMIT;
END $$;
