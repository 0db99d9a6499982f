-- Version 5, which is that of release 0.4.

DROP FUNCTION IF EXISTS meshnode.backlog(bigint, bigint, bigint[]);
