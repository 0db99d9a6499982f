package state

import (
	"slices"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// commitAll applies the transactions of req, unless one of its uploads is missing.
func (s *session) commitAll(req *Request, write bool) (outcomes []store.Outcome, ok bool) {
	s.uploaded = make(map[*store.Change]Blob, len(req.States))
	defer func() {
		for _, unused := range s.uploaded {
			s.deleteBlob(unused)
		}
	}()
	for _, ref := range req.States {
		if !s.takeUpload(ref.Blob) {
			return nil, false
		}
		s.uploaded[&req.Txns[ref.Index].Changes[ref.Change]] = ref.Blob
	}
	outcomes = make([]store.Outcome, len(req.Txns))
	for i := range req.Txns {
		outcomes[i] = s.commit(&req.Txns[i], write)
	}
	return outcomes, true
}

// commit checks t, and applies it unless it conflicts. If write is false, it only checks.
func (s *session) commit(t *store.Txn, write bool) (out store.Outcome) {
	if s.conflicts(t) {
		return store.Outcome{Err: store.ErrConflict}
	}
	if len(t.Changes) > 0 && t.Changes[0].Op != store.Delete {
		out.Version = t.Changes[0].Version
	}
	if !write {
		return out
	}

	if slices.ContainsFunc(t.Changes, func(c store.Change) bool { return c.Op.Writes() }) {
		s.Version = max(s.Version+1, store.Version(s.Now))
		out.Version = s.Version
	}
	for i := range t.Updates {
		s.update(&t.Updates[i])
	}
	for _, result := range s.results {
		s.DB.Put(result)
	}
	for i := range t.Changes {
		s.change(&t.Changes[i], &s.entities[i])
	}
	for _, id := range t.Remove {
		if m := s.message(id.ID); s.hasTarget(m, id.Target) && m.Timer != "" {
			s.replace(m, nil, 0)
		}
	}
	for i := range t.Send {
		if !s.send(t.Send[i]) {
			out.Skipped++
		}
	}
	return out
}

// conflicts checks the preconditions of t. If they hold, it has set s.entities and s.results.
func (s *session) conflicts(t *store.Txn) bool {
	s.entities = s.entities[:0]
	s.results = s.results[:0]
	for i := range t.Changes {
		c := &t.Changes[i]
		s.entities = append(s.entities, entity{})
		s.getEntity(c.Entity, &s.entities[i])
		needsEntity := c.Op == store.Patch || c.Op == store.Reindex
		if s.entities[i].Version != c.Version || (needsEntity && c.Version == 0) {
			return true
		}

		for _, r := range c.Results {
			key := resultKey(c.Entity, r.Call)
			_, recorded := s.view.Get(key)
			expired := !r.Expires.After(s.now)
			if recorded || expired {
				return true
			}
			if r.Value == nil {
				r.Value = []byte{} // nil would delete the item.
			}
			s.results = append(s.results, kv.Item{Key: key, Value: r.Value, Expires: r.Expires.UnixMicro()})
		}
	}
	for i := range t.Updates {
		u := &t.Updates[i]
		m := s.message(u.ID)
		asExpected := s.hasTarget(m, u.Target) && m.Seq == u.Seq && m.Status == u.From
		if !asExpected {
			return true
		}
	}
	return false
}

// hasTarget reports whether m exists and has the target. Format 1 addresses a message by its id alone.
func (s *session) hasTarget(m *store.Message, target store.EntityID) bool {
	return m != nil && (m.Target == target || s.format1)
}

func (s *session) eraseResults(results []store.Read) {
	for _, r := range results {
		key := resultKey(r.Entity, r.ID)
		if old, ok := s.view.Get(key); ok {
			s.DB.Put(kv.Item{Key: key, Value: []byte{}, Expires: old.Expires}) // nil would delete the item.
		}
	}
}
