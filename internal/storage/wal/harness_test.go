package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/storage/disk/faulty"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, time.Second)) }

// The tests use an in-memory log. Lazy records are written only when a test asks for it, so that
// runs are repeatable.
const testDir = "/data/log"

func testConfig(fsys *faulty.FS) Config {
	return Config{FS: fsys, Dir: testDir, SegmentBytes: 2 << 10, LazyDelay: time.Hour}
}

func newDisk(t testing.TB) *faulty.FS {
	t.Helper()
	fsys := faulty.New()
	if err := fsys.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	return fsys
}

// Kinds of the test records. An entry exists from its kindAdd record to its kindDone record.
const (
	kindAdd  = 1
	kindDone = 2
)

// event is one record. Its data is derived from the fields, so that each byte can be checked.
type event struct {
	kind uint8
	id   uint32
}

func (e event) data() []byte {
	random := rand.New(rand.NewPCG(uint64(e.id), uint64(e.kind)))
	size := random.IntN(120)
	if random.IntN(8) == 0 {
		size += 1400
	}
	b := binary.LittleEndian.AppendUint32(nil, e.id)
	for range size {
		b = append(b, byte(random.Uint32()))
	}
	return b
}

// eventOf decodes a record and checks each byte.
func eventOf(r Record) (event, error) {
	if len(r.Data) < 4 {
		return event{}, fmt.Errorf("%v: kind %d, data %x", r.Pos, r.Kind, r.Data)
	}
	e := event{r.Kind, binary.LittleEndian.Uint32(r.Data)}
	if !bytes.Equal(e.data(), r.Data) {
		return e, fmt.Errorf("%v: data of entry %d: %x", r.Pos, e.id, r.Data)
	}
	return e, nil
}

// history records the operations on a log. It determines the expected content.
type history struct {
	events []event        // in the order of Append and Lazy
	acked  int            // number of acknowledged events
	begun  map[uint64]int // by checkpoint: the number of events that it stands for
}

func (s *history) clone() *history {
	return &history{slices.Clone(s.events), s.acked, maps.Clone(s.begun)}
}

// pending returns the entries that exist after the first n events, sorted.
func (s *history) pending(n int) []uint32 {
	there := make(map[uint32]bool)
	for _, e := range s.events[:n] {
		if e.kind == kindAdd {
			there[e.id] = true
		} else {
			delete(there, e.id)
		}
	}
	return slices.Sorted(maps.Keys(there))
}

// opened is an open log with the records that it passed to replay.
type opened struct {
	*Log
	found *Recovery
	all   []Record // with copies of the data
}

// open opens the log and checks that each record is one that was once written.
func open(cfg Config) (*opened, error) {
	o := &opened{}
	var err error
	o.Log, o.found, err = Open(cfg, func(r Record) error {
		r.Data = bytes.Clone(r.Data)
		o.all = append(o.all, r)
		return nil
	})
	return o, err
}

// errWrong means that a log returned something it must not return.
var errWrong = errors.New("WRONG")

// check compares the replayed records with the history. First come the events that the checkpoint
// stands for. Then come the others, one by one, at least up to the last acknowledged one.
// Afterwards check cuts the history to the length of what was replayed.
func (s *history) check(o *opened) error {
	n := s.begun[o.found.Checkpoint]
	if o.found.Restored+o.found.Records != len(o.all) {
		return fmt.Errorf("%w: %d records, %+v", errWrong, len(o.all), o.found)
	}
	var restored []uint32
	for i, r := range o.all {
		e, err := eventOf(r)
		if err != nil {
			return fmt.Errorf("%w: %w", errWrong, err)
		}
		if r.Pos.Checkpoint() != (i < o.found.Restored) {
			return fmt.Errorf("%w: record %d at %v, %+v", errWrong, i, r.Pos, o.found)
		}
		if i < o.found.Restored {
			restored = append(restored, e.id)
			continue
		}
		if n == len(s.events) || s.events[n] != e {
			return fmt.Errorf("%w: %v is %+v, event %d of %d is another", errWrong, r.Pos, e, n, len(s.events))
		}
		n++
	}
	if want := s.pending(s.begun[o.found.Checkpoint]); !slices.Equal(restored, want) {
		return fmt.Errorf("%w: checkpoint %d holds %v, want %v", errWrong, o.found.Checkpoint, restored, want)
	}
	if n < s.acked {
		return fmt.Errorf("%w: %d events, %d were acknowledged; %+v", errWrong, n, s.acked, o.found)
	}
	s.events = s.events[:n]
	return nil
}

// actor performs random operations on a log, determined by a seed, and records the history.
type actor struct {
	*history
	random *rand.Rand
	log    *Log
	next   uint32
}

func newActor(seed uint64) *actor {
	return &actor{history: &history{begun: make(map[uint64]int)}, random: rand.New(rand.NewPCG(seed, 1))}
}

// give appends one event, or leaves it to a later batch if lazy is true.
func (a *actor) give(lazy bool) error {
	e := event{kindAdd, a.next}
	if there := a.pending(len(a.events)); len(there) > 4 || len(there) > 0 && a.random.IntN(2) == 0 {
		e = event{kindDone, there[a.random.IntN(len(there))]}
	} else {
		a.next++
	}
	a.events = append(a.events, e)
	if lazy {
		return a.log.Lazy(e.kind, e.data())
	}
	if _, err := a.log.Append(e.kind, e.data()); err != nil {
		return err
	}
	a.acked = len(a.events)
	return nil
}

// checkpoint writes a checkpoint of the current entries. That also acknowledges the lazy records.
func (a *actor) checkpoint() error {
	c, err := a.log.Begin()
	if err != nil {
		return err
	}
	a.acked = len(a.events)
	a.begun[c.file&^checkpointBit] = len(a.events)
	for _, id := range a.pending(len(a.events)) {
		if _, err := c.Add(kindAdd, event{kindAdd, id}.data()); err != nil {
			return errors.Join(err, c.Abort())
		}
	}
	if a.random.IntN(4) == 0 {
		return c.Abort()
	}
	if err := c.Commit(); err != nil {
		return err
	}
	return c.Release()
}

// step performs one random operation.
func (a *actor) step() error {
	switch n := a.random.IntN(20); {
	case n < 11:
		return a.give(false)
	case n < 18:
		return a.give(true)
	case n < 19:
		if err := a.log.Flush(); err != nil {
			return err
		}
		a.acked = len(a.events)
		return nil
	}
	return a.checkpoint()
}

// close closes the log. If it succeeds, the lazy records are acknowledged.
func (a *actor) close() error {
	err := a.log.Close()
	if err == nil {
		a.acked = len(a.events)
	}
	return err
}

// reopen opens the log, checks it and continues with it.
func (a *actor) reopen(fsys *faulty.FS) error {
	o, err := open(testConfig(fsys))
	if err != nil {
		return err
	}
	a.log = o.Log
	if err := a.history.check(o); err != nil {
		return errors.Join(err, o.Close())
	}
	a.acked = len(a.events) // everything found must stay
	return nil
}
