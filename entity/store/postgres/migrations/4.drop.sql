-- What migration 4 replaces in a store of release 0.1 or 0.2.

DROP ROUTINE IF EXISTS meshnode.claim;
