package transfer

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/durable"
	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/entity/internal/maintenance/importer"
	"github.com/meshnode/meshnode/entity/internal/maintenance/stored"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/rpc"
)

// Counts describes a file, or the part of it that has been processed.
type Counts struct {
	Entities int `json:"entities"`
	Rows     int `json:"rows"`
	Timers   int `json:"timers"`
}

// extent is a range of bytes in a spool.
type extent struct{ offset, size int64 }

// spooled says where the parts of an entity are. Invariant: collections corresponds to directory.Visible.
type spooled struct {
	schema      uint32
	state       extent   // as stored
	rows        extent   // as lines
	timers      []extent // each a timer in JSON, whose Due is in store time unless Wall is set
	directory   *rows.Directory
	collections []collection
}

// spool groups the records of a backup by entity, in a temporary file.
//
// Invariant: size is the number of bytes that were written to buffer, which keeps its first error.
type spool struct {
	file     *os.File
	buffer   *bufio.Writer
	size     int64
	entities map[string]*spooled
	counts   Counts
}

// Export writes the selected entities of a backup to w, ordered by key. It writes nothing unless the backup is intact.
func Export(ctx context.Context, from io.Reader, selection stored.Selection, w io.Writer, progress func(Counts)) (Counts, error) {
	file, remove, err := TempFile()
	if err != nil {
		return Counts{}, err
	}
	defer remove()
	s := &spool{file: file, buffer: bufio.NewWriter(file), entities: map[string]*spooled{}}
	summary, err := backup.Read(from, func(item store.Item) error {
		progress(s.counts)
		if selection.Has(item.Entity) {
			if err := s.add(&item); err != nil {
				return fmt.Errorf("%s %.128q: %w", selection.Kind, item.Entity.Key, err)
			}
		}
		return ctx.Err()
	})
	if err = cmp.Or(err, s.buffer.Flush()); err != nil {
		return Counts{}, err
	}
	out := bufio.NewWriter(w)
	for _, key := range slices.Sorted(maps.Keys(s.entities)) {
		if err := cmp.Or(ctx.Err(), s.print(out, key, summary.Offset)); err != nil {
			return Counts{}, err
		}
	}
	return s.counts, out.Flush()
}

func (s *spool) Write(p []byte) (int, error) {
	s.size += int64(len(p))
	return s.buffer.Write(p)
}

func (s *spool) save(data []byte) extent {
	e := extent{s.size, int64(len(data))}
	_, _ = s.Write(data) // Flush returns the error.
	return e
}

func (s *spool) load(e extent) ([]byte, error) {
	data := make([]byte, e.size)
	_, err := s.file.ReadAt(data, e.offset)
	return data, err
}

func (s *spool) add(item *store.Item) error {
	e := s.entities[item.Entity.Key]
	switch {
	case item.Record != nil:
		return s.addEntity(item.Entity.Key, durable.SnapshotOf(*item.Record).State)
	case e == nil:
	case item.Row != nil:
		return s.addRow(e, item)
	case item.Message != nil:
		return s.addTimer(e, item.Entity.Kind, item.Message)
	}
	return nil
}

func (s *spool) addEntity(key string, state backend.State) error {
	if state.Collections.Damaged() {
		return errors.New("the directory of its collections is damaged; delete the entity, or export it from an earlier backup")
	}
	if importer.IsPlaceholder(state) {
		return nil
	}
	e := &spooled{schema: state.Schema, state: s.save(state.Data), directory: state.Collections}
	for _, c := range e.directory.Visible() {
		e.collections = append(e.collections, collection{Name: c.Name, List: c.List, First: c.First})
	}
	s.entities[strings.Clone(key)] = e
	s.counts.Entities++
	return nil
}

func (s *spool) addRow(e *spooled, item *store.Item) error {
	i, row, ok := e.directory.Locate(*item.Row)
	if !ok {
		return nil
	}
	if e.rows.size == 0 {
		e.rows.offset = s.size
	} else if e.rows.offset+e.rows.size != s.size {
		return fmt.Errorf("%w: the rows are not grouped by entity", backup.ErrDamaged)
	}
	c := &e.collections[i]
	l := line{Key: new(text(item.Entity.Key)), Collection: c.Name, Row: row.Key}
	if c.List {
		l.Index = &row.Index
	}
	l.Value, l.Encoding = printValue(row.Value)
	err := writeLine(s, &l)
	e.rows.size = s.size - e.rows.offset
	c.Rows++
	s.counts.Rows++
	return err
}

func (s *spool) addTimer(e *spooled, kind string, m *store.Message) error {
	if m.Timer == "" || m.Timer == backend.ExpiryTimer || m.Status == store.Done {
		return nil
	}
	var header message.Header
	if err := rpc.Decode(m.Header, &header); err != nil {
		return fmt.Errorf("timer %q is damaged: %w", m.Timer, err)
	}
	t := timer{
		Name:     text(m.Timer),
		Method:   strings.TrimPrefix(m.Method, kind+"."),
		Due:      m.Due.UTC(),
		Wall:     header.At != 0,
		Schedule: header.Schedule,
		Dead:     m.Status == store.Dead,
	}
	if t.Wall {
		t.Due = time.UnixMicro(header.At).UTC()
	}
	if len(m.Body) > 0 {
		t.Request = jsonpack.ToExactJSON(m.Body)
	}
	data, err := json.Marshal(t)
	e.timers = append(e.timers, s.save(data))
	s.counts.Timers++
	return err
}

// print writes an entity and its rows. offset converts store time to wall time.
func (s *spool) print(w io.Writer, key string, offset time.Duration) error {
	e := s.entities[key]
	state, err := s.load(e.state)
	if err != nil {
		return err
	}
	l := line{Key: new(text(key)), Schema: &e.schema, Collections: e.collections, Timers: make([]timer, len(e.timers))}
	l.State, l.Encoding = printValue(state)
	for i := range l.Timers {
		t := &l.Timers[i]
		data, err := s.load(e.timers[i])
		if err = cmp.Or(err, json.Unmarshal(data, t)); err != nil {
			return err
		}
		if !t.Wall {
			t.Due = t.Due.Add(offset)
		}
	}
	slices.SortFunc(l.Timers, func(a, b timer) int { return cmp.Compare(a.Name, b.Name) })
	if err := writeLine(w, &l); err != nil || e.rows.size == 0 {
		return err
	}
	_, err = io.Copy(w, io.NewSectionReader(s.file, e.rows.offset, e.rows.size))
	return err
}
