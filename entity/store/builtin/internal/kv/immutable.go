package kv

// ImmutableTable is for large values. A checkpoint saves its new items first, in small transactions, because one
// large sync would delay all others on the disk. After a crash, the file may thus have items that its metadata
// does not cover. So each key must only ever have one value, and must not be read before it is written.
const ImmutableTable = "b"

// stepBytes is the size of those transactions.
const stepBytes = 1 << 20

// writeImmutable saves the new items of ImmutableTable, except for less than stepBytes. It returns the rest of
// the keys.
func (db *DB) writeImmutable(frozen *memtable, keys []string, now int64) (rest []string, err error) {
	var step []string
	size := 0
	rest = keys[:0]
	for _, key := range keys {
		if key[:1] != ImmutableTable || frozen.items[key].Value == nil {
			rest = append(rest, key)
			continue
		}

		step = append(step, key)
		size += len(frozen.items[key].Value)
		if size >= stepBytes {
			if err := db.save(frozen, step, db.meta, now, false); err != nil {
				return nil, err
			}
			step = step[:0]
			size = 0
		}
	}
	return append(rest, step...), nil
}
