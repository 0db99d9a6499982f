-- What migration 3 replaces in a store of release 0.1.

DROP ROUTINE IF EXISTS meshnode.commit_batch, meshnode.first_ordered, meshnode.load, meshnode.scan, meshnode.backlog;
DROP TYPE IF EXISTS meshnode.change, meshnode.result, meshnode.message_update, meshnode.removal, meshnode.new_message;
