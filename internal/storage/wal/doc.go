// Package wal is a write-ahead log whose records are replayed after a crash. A record is on the
// disk once Append has returned. Corruption is reported as an error that names the file and the
// offset. It never leads to a wrong record or a gap.
//
//	log, found, err := wal.Open(wal.Config{Dir: dir}, func(r wal.Record) error {
//		return state.apply(r) // r.Data is valid until it returns
//	})
//	p, err := log.Append(kindCall, data) // returns when it is on the disk
//	r, err := log.Read(p, nil)
//	...
//	c, err := log.Begin() // a checkpoint: its records replace all records so far
//	for _, e := range state.list() {
//		_, err = c.Add(kindCall, e)
//	}
//	err = c.Commit()
//	err = c.Release() // older files
//
// # Records and batches
//
// Concurrent calls of Append share one write and one sync (group commit). The first caller to join
// a batch owns it, and commits it once the previous batch is done. The others wait. A batch ends
// with a commit, which is an internal record with the batch's start offset. A batch is atomic:
// without its commit, none of its records is replayed.
//
// # Files
//
// log-N.redo are segments and checkpoint-N are checkpoints, with N in 16 hex digits. LOCK is the
// lock file. All numbers are little endian.
//
//	header, 48 bytes: magic "mnredo\x00" or "mnckpt\x00", u8 format version (1),
//	                  u64 id of the log, u64 number, u64 salt,
//	                  i64 offset where the segment before ends (checkpoint: unix ms when begun),
//	                  u32 0, u32 CRC-32C of the 44 bytes before
//	record:           u32 length of the data, u8 kind, data,
//	                  u32 CRC-32C of data, length, kind, u64 salt, u64 offset of the record
//	commit:           a record of kind 0, whose data is u64: where its batch begins;
//	                  at the end of a checkpoint, how many records it has
//
// Each file has its own random salt, and the checksums cover the salt and the record's offset. So a
// record that was moved, or left over from earlier content, is never accepted at the wrong
// position. Records do not span segments.
//
// A segment is written from one Open to its Close at most. Open always begins a new segment, so
// that no position is assigned twice. A segment without any batch is recreated, with a new salt.
//
// # Torn writes and corruption
//
// A power failure may leave any part of data that was not synced. Of a batch in progress, the
// middle may be missing while the end is there. Synced data is whole, unless it is corrupt. Both
// cases look the same, so the file itself must show what had been synced:
//
//   - A batch is written only after the previous one has been synced, and its commit says where the
//     batch begins. So a valid commit shows that everything before its batch was synced.
//   - A segment begins, with its header synced, only after the previous one is synced. Its header
//     says where the previous one ends. So all segments but the last were synced completely.
//   - While no records wait to be written, a sync marker follows the last batch. It is a commit
//     that states its own offset, written after the sync. The next batch overwrites it. It is
//     synced when the log is closed.
//
// Reading stops at the first invalid record of the last segment, in a batch that begins at offset
// S. The log then searches the rest of the file, byte by byte, for a valid commit that states an
// offset greater than S. If there is one, the corrupt batch had been synced, and the error is a
// *CorruptError. Otherwise the batch was in progress when the power failed, and was not
// acknowledged. It is a torn write, which is truncated and reported as Recovery.Cut. The batch's
// intact records are truncated with it.
//
// One gap remains. Corruption of the very last batch looks like a torn write if the marker is
// missing or corrupt too. It is missing in the moment between the batch's sync and the marker, or
// if it did not reach the disk. And if the system loses whole files, or the last blocks of the last
// segment, nothing shows that they were there.
//
// A checkpoint with any corruption is not used at all. Open falls back on the previous checkpoint
// and the segments since then, which are kept for this purpose, and reports it.
//
// # Checkpoints
//
// Begin starts a new segment N. Checkpoint N replaces all records before it. It may also contain
// effects of later records, so replaying a record twice must have the same effect as replaying it
// once. But it must contain the effects of all earlier records: if an Append returned before Begin,
// its effect must be in the list that the checkpoint is made from.
//
// There are two ways to ensure that. Update the state before calling Append. If Append then fails,
// the log accepts no more records, so no checkpoint is made of that state. Or prevent Begin from
// running between Append and the update.
//
// # Concurrency
//
// All methods of Log are safe for concurrent use. A Checkpoint must be used by one goroutine. One
// background goroutine runs from Open to Close, and Close waits for it. It commits lazy records
// that no caller waits for. No lock is held during a write, a sync or a read.
//
// # Failure
//
// Nothing is acknowledged before it is synced. After a failed write or sync the log accepts no more
// records (ErrBroken, with the cause). Opening it again finds out what is on the disk. Open then
// writes the last batch once more before it counts, because after a failed sync the system may hold
// it in memory and consider it written.
//
// Errors of the disk keep their kind: disk.ErrFull, disk.ErrReadOnly, disk.ErrInUse. A file of a
// later format is ErrNewerFormat and is left alone.
package wal
