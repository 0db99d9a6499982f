-- Migration 4: ready messages are indexed by kind. It blocks all access to the messages while it builds that index.

DROP INDEX meshnode.messages_ready;
CREATE INDEX messages_ready ON meshnode.messages (kind, ready, seq) WHERE ready IS NOT NULL;
