package mongodb

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// workset buffers the writes of one MongoDB transaction.
//
// Invariant: a document that is put or removed is in stored exactly if the database has it. So it must have been
// read, or be implied by one that was.
type workset struct {
	// docs has the documents as the transaction leaves them.
	docs map[docID]*document
	// stored has the ids of those that the database has.
	stored map[docID]bool
	// dirty has the ids of those that flush must write or delete.
	dirty map[docID]bool
}

func newWorkset() workset {
	return workset{docs: map[docID]*document{}, stored: map[docID]bool{}, dirty: map[docID]bool{}}
}

// add records a document that was read, and the existence of the parts and index entries that it implies.
func (w *workset) add(d *document) {
	w.docs[d.ID] = d
	w.stored[d.ID] = true
	for _, id := range d.parts(nil) {
		w.stored[id] = true
	}
	for _, e := range d.Indexes {
		w.stored[d.entryID(e)] = e.Value != ""
	}
}

func (w *workset) read(ctx context.Context, s *Store, ids []docID) error {
	docs, err := s.fetch(ctx, ids)
	for _, d := range docs {
		w.add(d)
	}
	return err
}

// put replaces any document with the id by an empty one, and returns that.
func (w *workset) put(id docID) *document {
	w.remove(id)
	w.docs[id] = &document{ID: id, Type: id.Key[:1]}
	return w.docs[id]
}

func (w *workset) remove(id docID) {
	if d := w.docs[id]; d != nil {
		for _, part := range d.parts(nil) {
			w.remove(part)
		}
	}
	delete(w.docs, id)
	w.dirty[id] = true
}

// set replaces the blob b of the dirty document d.
func (w *workset) set(d *document, b *blob, value []byte) {
	for _, id := range d.parts(b) {
		w.remove(id)
	}
	if len(value) <= maxInline {
		*b = blob{Bytes: value}
		return
	}

	*b = blob{Size: len(value)}
	for n, id := range d.parts(b) {
		start := n * partSize
		end := min(start+partSize, len(value))
		w.put(id).Data.Bytes = value[start:end]
	}
}

// flush sends one command for each kind of write. They are sorted, so that two transactions seldom abort each other.
func (w *workset) flush(ctx context.Context, s *Store) error {
	var replacements, inserts, deletes []mongo.WriteModel
	var removed []docID
	compare := func(a, b docID) int { return cmp.Or(cmp.Compare(a.Entity, b.Entity), cmp.Compare(a.Key, b.Key)) }
	for _, id := range slices.SortedFunc(maps.Keys(w.dirty), compare) {
		d := w.docs[id]
		if d != nil {
			d.Needs = s.active.Load()
		}
		if d != nil && d.Message != nil {
			d.Message.Kind = kindOf(id.Entity) // also for a message of release 0.2
		}
		switch {
		case d != nil && w.stored[id]:
			filter := map[string]docID{"_id": id}
			replacements = append(replacements, &mongo.ReplaceOneModel{Filter: filter, Replacement: d})
		case d != nil:
			inserts = append(inserts, &mongo.InsertOneModel{Document: d})
		case w.stored[id]:
			removed = append(removed, id)
		}
	}
	for ids := range slices.Chunk(removed, maxIDs) {
		deletes = append(deletes, &mongo.DeleteManyModel{Filter: idFilter(ids), Hint: byID})
	}

	// A single unordered BulkWrite would continue after a conflict, and report only that the transaction is gone.
	for _, models := range [][]mongo.WriteModel{replacements, inserts, deletes} {
		if len(models) == 0 {
			continue
		}
		if _, err := s.records.BulkWrite(ctx, models, options.BulkWrite().SetOrdered(false)); err != nil {
			return err
		}
	}
	return nil
}
