package state

import (
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// A digest ends after either limit, because the replica applies nothing meanwhile.
const (
	digestItems = 4096
	digestBytes = 1 << 20
)

// Digest describes a range of the database after a Compare entry. Replicas that agree have equal ones.
type Digest struct {
	Sum   uint64
	Next  string            // the first key after the range; empty at the end
	Items map[string]uint64 // hashes by key; the empty key has the counters
}

// Digest returns that of the Compare entry that was just applied. It covers what is live at the entry's time, because each
// replica sweeps expired items when it likes. It must run under kv.Guard.
func (m *Machine) Digest(request []byte) (d Digest, _ error) {
	req, err := decode(request, (*coder).request)
	if err != nil {
		return d, err
	}
	d.Sum = xxhash.Sum64String(fmt.Sprint(m.Now, m.Version, m.Seq, m.ID)) // The other counters are local.
	d.Items = map[string]uint64{"": d.Sum}
	err = m.begin(m.Now, func(s *session) {
		var c coder
		size := 0
		for _, table := range slices.Sorted(slices.Values(allTables())) {
			for it := range s.view.Scan(table, req.From) {
				if len(d.Items) > digestItems || size >= digestBytes {
					d.Next = it.Key
					return
				}
				c.buf = c.buf[:0]
				c.kvItem(&it)
				size += len(c.buf)
				d.Items[it.Key] = xxhash.Sum64(c.buf)
				d.Sum += d.Items[it.Key]
			}
		}
	})
	return d, err
}

// DescribeKey names a key of Digest.Items for an operator.
func DescribeKey(key string) string {
	if key == "" {
		return "the counters"
	}
	switch key[:1] {
	case tableEntities, tableIndexed:
		parts := splitKey(key, 2)
		return fmt.Sprintf("the entity %s %.64q", parts[0], parts[1])
	case tableResults:
		parts := splitKey(key, 3)
		return fmt.Sprintf("a reply of %s %.64q", parts[1], parts[2])
	case tableMessages:
		return fmt.Sprintf("the message %.64q", key[1:])
	case tableRows:
		return fmt.Sprintf("the row %.64q", key[min(rowPrefixSize, len(key)):])
	}
	return fmt.Sprintf("the item %.64q", key)
}
