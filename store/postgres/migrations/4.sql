-- Migration 4: ready messages are indexed by kind. It blocks all access to the messages while it builds that index.
--
-- The routines claim and backlog of version 3 stay in a migrated schema, for release 0.2, although they have lost their
-- index. The next migration drops them. All other routines of version 3 keep their arguments and their behaviour.
DROP INDEX meshnode.messages_ready;
CREATE INDEX messages_ready ON meshnode.messages (kind, ready, seq) WHERE ready IS NOT NULL;
