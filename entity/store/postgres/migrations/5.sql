-- Schema version 5, which is cluster version 1.

DROP FUNCTION IF EXISTS meshnode.backlog(bigint, bigint, bigint[]);
