-- The clock of the store, and the routines that all calls share.

-- Returns the time of the server's clock, in Unix microseconds.
CREATE OR REPLACE FUNCTION meshnode.server_time() RETURNS bigint LANGUAGE sql AS $$
  SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint
$$;

-- Returns store time. It fails if that is not shortly after the last confirmation, because the server's
-- clock may have jumped. A transaction that cannot write gets the nearest plausible time instead.
CREATE OR REPLACE FUNCTION meshnode.clock() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  at bigint;
  confirmed_at bigint;
  plausible bigint;
BEGIN
  SELECT meshnode.server_time() + correction, confirmed INTO STRICT at, confirmed_at
  FROM meshnode.store ORDER BY confirmed DESC LIMIT 1;

  plausible := least(greatest(at, confirmed_at), confirmed_at + meshnode.clock_window_micros());
  IF at <> plausible AND NOT current_setting('transaction_read_only')::boolean THEN
    RAISE 'no node has confirmed the time of the store' USING ERRCODE = 'MN003'; -- codeUnconfirmed
  END IF;
  RETURN plausible;
END $$;

-- Every call starts with this function. client is the schema version that the caller knows.
CREATE OR REPLACE FUNCTION meshnode.check_call(client bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  unused text; -- an assignment is faster than PERFORM
  installed bigint;
  oldest bigint;
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE 'the server is a standby' USING ERRCODE = 'read_only_sql_transaction';
  END IF;

  -- The settings last until the end of the transaction. Plans are cached, and may be made while the
  -- tables are empty, so the planner gets no alternative to the indexes.
  unused := set_config('plan_cache_mode', 'force_generic_plan', true)
    || set_config('jit', 'off', true)
    || set_config('enable_seqscan', 'off', true)
    || set_config('enable_bitmapscan', 'off', true)
    || CASE WHEN current_setting('synchronous_commit') NOT IN ('on', 'remote_apply')
      THEN set_config('synchronous_commit', 'on', true) END;

  SELECT version, oldest_client INTO installed, oldest FROM meshnode.migrations ORDER BY version DESC LIMIT 1;
  IF client > installed THEN
    RAISE 'the schema has an older version' USING ERRCODE = 'MN001'; -- codeOtherVersion
  ELSIF client < oldest THEN
    RAISE 'found version %, which needs a release with version % or later', installed, oldest
      USING ERRCODE = 'MN002'; -- codeNewerVersion
  END IF;

  -- A commit becomes visible without being replicated if its wait for the standby is canceled or
  -- the server restarts. A WAL record makes even a read wait until the standby has all that it saw.
  -- It also keeps a primary whose standby was promoted from serving stale reads.
  IF current_setting('synchronous_standby_names') <> '' THEN
    PERFORM pg_logical_emit_message(true, 'meshnode', ''),
      set_config('client_min_messages', 'warning', true); -- see onNotice
  END IF;
  RETURN true;
END $$;

-- Checks the call, and returns store time. That is never before the prune horizon, so a pruned result stays expired.
CREATE OR REPLACE FUNCTION meshnode.begin_call(client bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  unused boolean; -- an assignment is faster than PERFORM
BEGIN
  unused := meshnode.check_call(client);
  RETURN greatest(meshnode.clock(), (SELECT expires FROM meshnode.prune_horizon ORDER BY expires DESC LIMIT 1));
END $$;

-- Returns the row of the table store, and the server's time. The id covers the database cluster, the database and the
-- table, so that a restored dump or a copy from a template is another store. A standby is the same one.
CREATE OR REPLACE FUNCTION meshnode.read_clock(
  client bigint, OUT id bigint, OUT server bigint, OUT correction bigint, OUT confirmed bigint, OUT resumed boolean)
LANGUAGE plpgsql AS $$
BEGIN
  PERFORM meshnode.check_call(client);
  SELECT
    s.id
      # s.tableoid::bigint
      # (SELECT system_identifier FROM pg_control_system())
      # (SELECT oid::bigint << 31 FROM pg_database WHERE datname = current_database()),
    meshnode.server_time(),
    s.correction,
    s.confirmed,
    s.resumed
  INTO STRICT id, server, correction, confirmed, resumed
  FROM meshnode.store s ORDER BY s.confirmed DESC LIMIT 1;
END $$;

-- Replaces the row of the table store. It does nothing if another node has changed the row since it was read.
CREATE OR REPLACE PROCEDURE meshnode.write_clock(
  client bigint,
  old_confirmed bigint,
  old_correction bigint,
  new_confirmed bigint,
  new_correction bigint,
  new_resumed boolean,
  OUT done boolean)
LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  PERFORM meshnode.check_call(client);
  UPDATE meshnode.store SET confirmed = new_confirmed, correction = new_correction, resumed = new_resumed
  WHERE confirmed = old_confirmed AND correction = old_correction;
  done := FOUND;
  COMMIT;
END $$;

-- Returns why this session cannot commit, or ''.
CREATE OR REPLACE FUNCTION meshnode.why_degraded(client bigint) RETURNS text LANGUAGE sql AS $$
  SELECT CASE WHEN current_setting('transaction_read_only')::boolean
    THEN 'its sessions are read-only'
    ELSE coalesce((
      SELECT format('the role %s lacks the privilege %s on %s', current_user, privilege, c.oid::regclass)
      FROM pg_class c, unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) privilege
      WHERE c.oid = ANY (ARRAY[
          'meshnode.entities', 'meshnode.results', 'meshnode.messages', 'meshnode.locks',
          'meshnode.rows', 'meshnode.garbage', 'meshnode.index_entries', 'meshnode.result_log']::regclass[])
        AND NOT has_table_privilege(c.oid, privilege)
      LIMIT 1), '')
  END
$$;

-- Returns the timeline, followed by a WAL position that the commit record of this transaction will follow. It returns
-- null if the transaction has written nothing. The timeline is the first 8 hexadecimal digits of a WAL file's name.
CREATE OR REPLACE FUNCTION meshnode.wal_position() RETURNS bytea LANGUAGE sql AS $$
  SELECT CASE WHEN pg_current_xact_id_if_assigned() IS NOT NULL
    THEN decode(left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), 'hex')
      || pg_lsn_send(pg_current_wal_insert_lsn())
  END
$$;

-- Returns the schema version of the active cluster version.
CREATE OR REPLACE FUNCTION meshnode.active_version(client bigint) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  PERFORM meshnode.check_call(client);
  RETURN (SELECT oldest_client FROM meshnode.migrations ORDER BY version DESC LIMIT 1);
END $$;
