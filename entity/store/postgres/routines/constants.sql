-- The named constants of the routines. The planner replaces a call of an IMMUTABLE function without arguments by its
-- value, so these cost nothing when a statement runs, and its plan is the one that a literal would get. A CONSTANT
-- variable would be a parameter instead, whose value a generic plan does not know.
--
-- The files are installed in the order of their names. A function in LANGUAGE sql is checked at once, so only one in a
-- later file can use these.

-- The operation of a change. The values are those of store.Op.
CREATE OR REPLACE FUNCTION meshnode.op_check()   RETURNS integer IMMUTABLE RETURN 0;
CREATE OR REPLACE FUNCTION meshnode.op_put()     RETURNS integer IMMUTABLE RETURN 1;
CREATE OR REPLACE FUNCTION meshnode.op_delete()  RETURNS integer IMMUTABLE RETURN 2;
CREATE OR REPLACE FUNCTION meshnode.op_patch()   RETURNS integer IMMUTABLE RETURN 3;
CREATE OR REPLACE FUNCTION meshnode.op_reindex() RETURNS integer IMMUTABLE RETURN 4;

-- The verdict on a transaction in commit_batch. commit.go has the same values.
CREATE OR REPLACE FUNCTION meshnode.verdict_applied()  RETURNS integer IMMUTABLE RETURN 0;
CREATE OR REPLACE FUNCTION meshnode.verdict_conflict() RETURNS integer IMMUTABLE RETURN 1;
CREATE OR REPLACE FUNCTION meshnode.verdict_busy()     RETURNS integer IMMUTABLE RETURN 2;

-- The type of a read. The values are those of store.ReadType.
CREATE OR REPLACE FUNCTION meshnode.type_entity()  RETURNS integer IMMUTABLE RETURN 0;
CREATE OR REPLACE FUNCTION meshnode.type_rows()    RETURNS integer IMMUTABLE RETURN 1;
CREATE OR REPLACE FUNCTION meshnode.type_result()  RETURNS integer IMMUTABLE RETURN 2;
CREATE OR REPLACE FUNCTION meshnode.type_message() RETURNS integer IMMUTABLE RETURN 3;

-- The status of a message. The values are those of store.Status. status_any is never stored: in an argument, it means
-- that the status does not matter.
CREATE OR REPLACE FUNCTION meshnode.status_any()     RETURNS integer IMMUTABLE RETURN 0;
CREATE OR REPLACE FUNCTION meshnode.status_pending() RETURNS integer IMMUTABLE RETURN 1;
CREATE OR REPLACE FUNCTION meshnode.status_done()    RETURNS integer IMMUTABLE RETURN 2;
CREATE OR REPLACE FUNCTION meshnode.status_dead()    RETURNS integer IMMUTABLE RETURN 3;
-- The old status of a message_update that takes back the attempt of a claim. The message stays pending.
CREATE OR REPLACE FUNCTION meshnode.status_unattempted() RETURNS integer IMMUTABLE RETURN 0;

-- The generated column messages.class: a timer, or a pending ordered message. All other messages have the class 3.
CREATE OR REPLACE FUNCTION meshnode.class_timer()   RETURNS integer IMMUTABLE RETURN 1;
CREATE OR REPLACE FUNCTION meshnode.class_ordered() RETURNS integer IMMUTABLE RETURN 2;

-- How long a confirmation of store time lasts, which is also how far that time can step back. It is clock.Window.
CREATE OR REPLACE FUNCTION meshnode.clock_window_micros() RETURNS integer IMMUTABLE RETURN 1500000;

-- entities.epoch is part of the primary key. It grows only once in so many writes, so that the other updates are HOT.
CREATE OR REPLACE FUNCTION meshnode.writes_per_epoch() RETURNS integer IMMUTABLE RETURN 128;

-- A receipt is the time of its commit, followed by a hash of the call id. See results.sql.
CREATE OR REPLACE FUNCTION meshnode.receipt_time_bytes() RETURNS integer IMMUTABLE RETURN 8;
CREATE OR REPLACE FUNCTION meshnode.receipt_hash_bytes() RETURNS integer IMMUTABLE RETURN 4;
CREATE OR REPLACE FUNCTION meshnode.receipt_bytes()      RETURNS integer IMMUTABLE
  RETURN meshnode.receipt_time_bytes() + meshnode.receipt_hash_bytes();

-- An entity with this many receipts gets no more.
CREATE OR REPLACE FUNCTION meshnode.max_receipts() RETURNS integer IMMUTABLE RETURN 128;

-- The size of the oldest 8 receipts, which trim_receipts drops together.
CREATE OR REPLACE FUNCTION meshnode.trim_step_bytes() RETURNS integer IMMUTABLE RETURN 8 * meshnode.receipt_bytes();

-- The result log takes only results that expire sooner than this: two minutes.
CREATE OR REPLACE FUNCTION meshnode.max_logged_micros() RETURNS integer IMMUTABLE RETURN 120 * 1000000;

-- Deleting a row costs one unit of a budget, and one more for each bytes_per_unit of its value. A commit spends
-- discard_budget on each range that it discards, and leaves the rest to prune.
CREATE OR REPLACE FUNCTION meshnode.bytes_per_unit() RETURNS integer IMMUTABLE RETURN 2048;
CREATE OR REPLACE FUNCTION meshnode.discard_budget() RETURNS integer IMMUTABLE RETURN 16;

-- Sorts after the key of every row, because it is longer than store.MaxRowKey.
CREATE OR REPLACE FUNCTION meshnode.after_all_rows() RETURNS bytea IMMUTABLE RETURN decode(repeat('ff', 1101), 'hex');
