package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// Copy is what is left of one replica.
type Copy interface {
	// WalkFile and WalkMemtable are those of kv.DB. The callee may keep the items.
	WalkFile(keys kv.Gap, item func(kv.Item) error) ([]kv.Gap, error)
	WalkMemtable(keys kv.Gap, item func(kv.Item) error) error
}

// Salvage builds one database from several damaged copies.
//
// Invariant: after Merge, DB has the state of Newest outside of gaps. Export omits each entity that a gap touches.
type Salvage struct {
	DB     *kv.DB // empty at first
	Now    int64  // the store time of Newest
	Newest Copy
	// Unlocated means that Newest fails its digest, so that any of its keys may be missing or outdated.
	Unlocated bool
	// Unproven means that Newest may also lack items outside of its gaps.
	Unproven bool
	// Current are the other copies that differ from Newest only in the keys of its memtable. Stale are the rest.
	Current, Stale []Copy
	// Missing is called for each loss.
	Missing func(what string)

	gaps []kv.Gap
}

// put writes an item, in bounded memory.
func (s *Salvage) put(it kv.Item) error {
	const maxKeys, maxBytes = 20_000, 8 << 20
	s.DB.Put(it)
	if keys, size := s.DB.Dirty(); keys < maxKeys && size < maxBytes {
		return nil
	}
	return s.DB.Checkpoint(nil, 0)
}

// read passes a copy's items in a range to item, where later ones replace earlier ones. It returns the copy's gaps there.
func read(c Copy, keys kv.Gap, item func(kv.Item) error) ([]kv.Gap, error) {
	gaps, err := c.WalkFile(keys, item)
	if err != nil {
		return nil, err
	}
	return gaps, c.WalkMemtable(keys, item)
}

// readOne returns a copy's item, which has no Value if it is absent or damaged.
func readOne(c Copy, key string) (found kv.Item, err error) {
	_, err = read(c, kv.Gap{From: key, To: key + nul}, func(it kv.Item) error {
		found = it
		return nil
	})
	return found, err
}

// fill copies the items of gaps from c, and returns the parts that c has lost too.
func (s *Salvage) fill(gaps []kv.Gap, c Copy) (rest []kv.Gap, err error) {
	for _, g := range gaps {
		shared, err := read(c, g, s.put)
		if err != nil {
			return nil, err
		}
		if g.IsOneItem() && len(shared) > 0 {
			shared[0] = g // with the checksums of Newest
		}
		rest = append(rest, shared...)
	}
	return rest, nil
}

// Merge fills DB.
func (s *Salvage) Merge() (err error) {
	if s.Unlocated {
		s.gaps = []kv.Gap{kv.Everything()}
	} else if s.gaps, err = s.Newest.WalkFile(kv.Everything(), s.put); err != nil {
		return err
	}
	for _, c := range s.Current {
		if s.gaps, err = s.fill(s.gaps, c); err != nil {
			return err
		}
	}
	if err := s.fillUnverified(); err != nil {
		return err
	}
	for _, c := range s.Stale {
		if err := s.fillByChecksum(c); err != nil {
			return err
		}
	}
	if err := s.Newest.WalkMemtable(kv.Everything(), s.put); err != nil {
		return err
	}
	return s.DB.Checkpoint(nil, 0)
}

// fillUnverified takes the items of Newest where no other copy has any. Those ranges remain gaps. It first
// takes whatever an Unproven copy may have lost from the others.
func (s *Salvage) fillUnverified() error {
	if !s.Unproven {
		return nil
	}
	if len(s.Current) == 0 {
		s.Missing("perhaps further records or rows, because the newest copy fails its digest, and no other is recent enough to compare")
	}
	for _, c := range s.Current {
		if _, err := read(c, kv.Everything(), s.put); err != nil {
			return err
		}
	}
	for _, g := range s.gaps {
		if _, err := s.Newest.WalkFile(g, s.put); err != nil {
			return err
		}
	}
	return nil
}

// fillByChecksum closes the gaps of single items that a copy has with the same contents.
func (s *Salvage) fillByChecksum(c Copy) (err error) {
	s.gaps = slices.DeleteFunc(s.gaps, func(g kv.Gap) bool {
		var it kv.Item
		if err == nil && g.IsOneItem() {
			it, err = readOne(c, g.From)
		}
		if err != nil || it.Value == nil || !g.MatchesLostItem(it) {
			return false
		}
		err = s.put(it)
		return true
	})
	return err
}

func withPrefix(prefix string) kv.Gap { return kv.Gap{From: prefix, To: kv.PrefixEnd(prefix)} }

func (s *Salvage) gapsWithin(prefixes ...string) (within []kv.Gap) {
	for _, prefix := range prefixes {
		for _, g := range s.gaps {
			if part, ok := g.Clip(withPrefix(prefix)); ok {
				within = append(within, part)
			}
		}
	}
	return within
}

// gapsOf returns the gaps in an entity's large state and rows.
func (s *Salvage) gapsOf(e *entity) (gaps []kv.Gap) {
	if e.blob.Size > 0 {
		gaps = s.gapsWithin(tableBlobs + sortable(e.blob.ID))
	}
	if e.incarnation != 0 {
		gaps = append(gaps, s.gapsWithin(rowPrefix(e.incarnation), tableGarbage+rowPrefix(e.incarnation))...)
	}
	return gaps
}

// complete fills an entity's gaps from the stale copies that have the same version of it, and reports whether it is whole.
func (s *Salvage) complete(e *entity) (whole bool, err error) {
	gaps := s.gapsOf(e)
	for _, c := range s.Stale {
		it, err := readOne(c, e.key)
		if err == nil && it.Value != nil && mustDecode(it, (*coder).storedEntity).Version == e.Version {
			// That copy may still have discarded rows, which its garbage then marks.
			gaps, err = s.fill(append(gaps, withPrefix(tableGarbage+rowPrefix(e.incarnation))), c)
		}
		if err != nil || len(gaps) == 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// scan calls visit with the items of tables.
func (s *Salvage) scan(visit func(*session, kv.Item) error, tables ...string) error {
	view, err := s.DB.View(s.Now)
	if err != nil {
		return err
	}
	defer view.Close()
	reader := &session{view: view}
	for _, table := range tables {
		for it := range view.Scan(table, "") {
			if err := visit(reader, it); err != nil {
				return err
			}
		}
	}
	return nil
}

// dropIncomplete deletes the entities that cannot be completed, and reports all losses.
func (s *Salvage) dropIncomplete() error {
	var touched []entity
	err := s.scan(func(_ *session, it kv.Item) error {
		if e := mustDecode(it, (*coder).storedEntity); len(s.gapsOf(&e)) > 0 {
			touched = append(touched, entity{Record: store.Record{Version: e.Version}, key: it.Key, blob: e.blob, incarnation: e.incarnation})
		}
		return nil
	}, tableEntities, tableIndexed)
	if err != nil {
		return err
	}
	for _, g := range s.gapsWithin(tableEntities, tableIndexed, tableMessages, tableResults) {
		s.Missing(describeGap(g))
	}
	for _, e := range touched {
		if whole, err := s.complete(&e); err != nil {
			return err
		} else if !whole {
			s.Missing(describeKey(e.key) + ", because a part of its state or rows is lost")
			s.DB.Delete(e.key)
			s.gaps = append(s.gaps, kv.Gap{From: e.key, To: e.key + nul})
		}
	}
	return nil
}

// isLost reports whether an entity may have existed, but does not any more.
func (s *Salvage) isLost(reader *session, id store.EntityID) bool {
	var e entity
	reader.getEntity(id, &e)
	return e.Version == 0 && slices.ContainsFunc(s.gaps, func(g kv.Gap) bool { return g.Contains(e.key) || g.Contains(tableIndexed+e.key[1:]) })
}

// messageRef orders the messages without tableStatus, which may have gaps.
type messageRef struct {
	id  string
	seq uint64
}

// Export is store.Store.Export for the result of Merge. It must run under kv.Guard.
func (s *Salvage) Export(yield func(store.Item) error) error {
	if err := s.dropIncomplete(); err != nil {
		return err
	}
	var rows rowFilter
	var messages []messageRef
	err := s.scan(func(reader *session, it kv.Item) error {
		switch it.Key[:1] {
		case tableRows:
			if !rows.accept(reader.view, it) || s.isLost(reader, rows.entity) {
				return nil
			}
			return yield(store.Item{Entity: rows.entity, Row: &store.Row{Key: it.Key[rowPrefixSize:], Value: it.Value}})
		case tableMessages:
			if m := mustDecode(it, (*coder).message); m.Timer == "" || !s.isLost(reader, m.Target) { // A timer is part of its entity.
				messages = append(messages, messageRef{id: m.ID, seq: m.Seq})
			}
			return nil
		}
		return yield(exported(reader.view, it))
	}, tableEntities, tableIndexed, tableRows, tableResults, tableMessages)
	if err != nil {
		return err
	}
	view, err := s.DB.View(s.Now)
	if err != nil {
		return err
	}
	defer view.Close()
	slices.SortFunc(messages, func(a, b messageRef) int { return cmp.Compare(a.seq, b.seq) })
	for _, m := range messages {
		it, _ := view.Get(tableMessages + m.id)
		if err := yield(exported(view, kv.Item{Key: tableStatus, Value: []byte(m.id), Expires: it.Expires})); err != nil {
			return err
		}
	}
	return nil
}

// describeGap names the records of a gap within one table, for an operator.
func describeGap(g kv.Gap) string {
	if g.IsOneItem() {
		return describeKey(g.From)
	}
	text := map[string]string{
		tableEntities: "entities without index entries", tableIndexed: "entities with index entries",
		tableMessages: "messages and timers", tableResults: "call results",
	}[g.From[:1]]
	if len(g.From) > 1 {
		text += ", after " + describeKey(strings.TrimSuffix(g.From, nul))
	}
	if len(g.To) > 1 {
		text += ", before " + describeKey(g.To)
	}
	return "an unknown number of " + text
}

func describeKey(key string) string {
	switch key[:1] {
	case tableMessages:
		return fmt.Sprintf("the message %q", key[1:])
	case tableResults:
		parts := splitKey(key, 3)
		return fmt.Sprintf("a call result of %s %q", parts[1], parts[2])
	}
	parts := splitKey(key, 2)
	return fmt.Sprintf("the entity %s %q", parts[0], parts[1])
}
