-- Claims and the backlog, which read the index of ready messages kind by kind. Without enable_sort = off, a plan may
-- sort all messages of a kind instead of reading the first ones from the index.

-- Returns the lowest name that is greater than a kind.
CREATE OR REPLACE FUNCTION meshnode.after_kind(kind bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$ SELECT kind || decode('00', 'hex') $$;

-- Lists up to max_kinds kinds with ready messages, in the order of their names from start on, wrapping around.
CREATE OR REPLACE FUNCTION meshnode.ready_kinds(
  start bytea,
  max_kinds bigint,
  OUT kinds bytea[],
  OUT heads bigint[]) -- when the first message of each is ready
LANGUAGE plpgsql STABLE SET enable_sort = off SET enable_incremental_sort = off AS $$
DECLARE
  head record;
  low bytea := start;
  wrapped boolean := false;
BEGIN
  kinds := '{}';
  heads := '{}';
  WHILE cardinality(kinds) < max_kinds LOOP
    SELECT kind, ready INTO head FROM meshnode.messages
    WHERE kind >= low AND ready IS NOT NULL
    ORDER BY kind, ready LIMIT 1;

    IF FOUND THEN
      EXIT WHEN wrapped AND head.kind >= start;
      kinds := kinds || head.kind;
      heads := heads || head.ready;
      low := meshnode.after_kind(head.kind);
    ELSE
      EXIT WHEN wrapped OR start = '';
      wrapped := true;
      low := '';
    END IF;
  END LOOP;
END $$;

-- Locks deliverable messages, one of each kind per round, as store.ClaimRequest describes it. Each kind has a cursor,
-- which locks a message only when it is fetched. limits has the number of rounds in which each kind takes part.
CREATE OR REPLACE FUNCTION meshnode.take_turns(
  kinds bytea[],
  heads bigint[],
  limits bigint[],
  max_rows bigint,
  max_bytes bigint,
  at bigint,
  OUT tids tid[],
  OUT claims bytea[],       -- see decodeMessage
  OUT last_kind bytea,      -- of the last message, or null
  OUT all_had_turn boolean,
  OUT next_ready bigint)    -- when the first other message of a kind with a positive limit is ready, or null
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
  queues refcursor[]; -- null for the kinds that have not had a turn
  queue refcursor;
  active integer[];
  remaining integer[];
  i integer;
  round bigint := 0;
  item record;
  m meshnode.messages;
BEGIN
  FOR i IN 1 .. cardinality(limits) LOOP
    IF limits[i] > 0 AND heads[i] <= at THEN
      active := active || i;
    END IF;
  END LOOP;

  all_had_turn := true;
  <<rounds>>
  WHILE active IS NOT NULL LOOP
    round := round + 1;
    remaining := NULL;
    FOREACH i IN ARRAY active LOOP
      IF max_rows <= 0 OR max_bytes <= 0 THEN
        all_had_turn := round > 1;
        EXIT rounds;
      END IF;
      queue := queues[i];
      IF queue IS NULL THEN
        OPEN queue NO SCROLL FOR
          SELECT ctid, stored FROM meshnode.messages stored
          WHERE kind = kinds[i] AND ready BETWEEN heads[i] AND at
          ORDER BY ready, seq FOR UPDATE SKIP LOCKED;
        queues[i] := queue;
      END IF;
      FETCH queue INTO item;
      CONTINUE WHEN NOT FOUND;

      m := item.stored;
      m.attempts := m.attempts + 1;
      tids := tids || item.ctid;
      claims := claims || record_send(m);
      last_kind := m.kind;
      max_rows := max_rows - 1;
      max_bytes := max_bytes - length(m.body) - length(m.header) - length(m.reply);
      IF round < limits[i] THEN
        remaining := remaining || i;
      END IF;
    END LOOP;
    active := remaining;
  END LOOP;

  FOR i IN 1 .. cardinality(limits) LOOP
    queue := queues[i];
    IF queue IS NOT NULL THEN
      CLOSE queue;
      next_ready := least(next_ready, (
        SELECT ready FROM meshnode.messages
        WHERE kind = kinds[i] AND ready >= heads[i] AND ctid NOT IN (SELECT unnest(tids))
        ORDER BY ready LIMIT 1));
    ELSIF limits[i] > 0 THEN
      next_ready := least(next_ready, heads[i]);
    END IF;
  END LOOP;
END $$;

-- Claims messages for lease microseconds. The arguments and results are those of store.Store.Claim.
CREATE OR REPLACE PROCEDURE meshnode.claim(
  client bigint,
  max_rows bigint,
  max_bytes bigint,
  max_kinds bigint,
  lease bigint,
  named_kinds bytea[],
  named_limits bigint[],
  default_limit bigint,
  start bytea,
  OUT at bigint,         -- store time
  OUT next_ready bigint, -- or null
  OUT next_start bytea,
  OUT claims bytea[])    -- see decodeMessage
LANGUAGE plpgsql AS $$
DECLARE
  listed record;
  taken record;
  limits bigint[] := '{}';
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  at := meshnode.begin_call(client);

  -- The extra kind gets no limit. It only shows that there are more.
  listed := meshnode.ready_kinds(start, max_kinds + 1);
  FOR i IN 1 .. least(cardinality(listed.kinds), max_kinds) LOOP
    limits := limits || coalesce(named_limits[array_position(named_kinds, listed.kinds[i])], default_limit);
  END LOOP;

  taken := meshnode.take_turns(listed.kinds, listed.heads, limits, max_rows, max_bytes, at);
  claims := taken.claims;
  next_ready := taken.next_ready;
  next_start := coalesce(meshnode.after_kind(taken.last_kind), start);
  IF cardinality(listed.kinds) > max_kinds THEN
    next_ready := least(next_ready, at);
    IF taken.all_had_turn THEN
      next_start := listed.kinds[max_kinds + 1];
    END IF;
  END IF;

  IF taken.tids IS NOT NULL THEN
    UPDATE meshnode.messages SET attempts = attempts + 1, claimed = true, next_attempt = at + lease
    WHERE ctid = ANY (taken.tids);
  END IF;
  COMMIT;
END $$;

-- Counts the messages of a kind that are ready from low up to and including high. It stops at max_count.
CREATE OR REPLACE FUNCTION meshnode.count_ready(of_kind bytea, low bigint, high bigint, max_count bigint) RETURNS bigint
LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
  RETURN count(*) FROM (
    SELECT FROM meshnode.messages
    WHERE kind = of_kind AND ready BETWEEN low AND high
    ORDER BY ready LIMIT max_count) r;
END $$;

-- Counts messages. Each count stops at max_count. due_limits[n] bounds those of the kinds instead, if n have any.
CREATE OR REPLACE FUNCTION meshnode.backlog(
  client bigint,
  max_count bigint,
  max_scheduled bigint,
  due_limits bigint[],  -- its length is the number of kinds to examine
  OUT at bigint,        -- store time
  OUT kinds bytea[],    -- with messages that are ready now
  OUT oldest bigint[],  -- the time since which the first message of each is ready
  OUT due bigint[],     -- the number of those messages
  OUT behind bigint,    -- the messages that an earlier ordered message blocks
  OUT scheduled bigint, -- those that will be ready later
  OUT dead bigint)
LANGUAGE plpgsql AS $$
DECLARE
  forever CONSTANT bigint := 9223372036854775807;
  listed record;
BEGIN
  at := meshnode.begin_call(client);
  SELECT
    (SELECT count(*) FROM (SELECT FROM meshnode.messages WHERE blocked LIMIT max_count) b),
    (SELECT count(*) FROM (SELECT FROM meshnode.messages WHERE status = meshnode.status_dead() LIMIT max_count) d)
  INTO behind, dead;

  scheduled := 0;
  listed := meshnode.ready_kinds('', cardinality(due_limits));
  FOR i IN 1 .. cardinality(listed.kinds) LOOP
    scheduled := scheduled + meshnode.count_ready(listed.kinds[i], at + 1, forever, max_scheduled - scheduled);
    IF listed.heads[i] <= at THEN
      kinds := kinds || listed.kinds[i];
      oldest := oldest || listed.heads[i];
    END IF;
  END LOOP;

  FOR i IN 1 .. coalesce(cardinality(kinds), 0) LOOP
    due := due || meshnode.count_ready(kinds[i], oldest[i], at, due_limits[cardinality(kinds)]);
  END LOOP;
END $$;
