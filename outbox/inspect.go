package outbox

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/meshnode/meshnode/internal/storage/statestore"
)

// Inspection is read access to what a stopped node has executed. It is for programs that check or
// repair. To see the calls that the node has accepted, use Open with Config.ReadOnly.
//
// Invariant: the files in the directory are not modified.
type Inspection struct {
	l    *statestore.Store
	node string
}

// Holding is a partition whose state is in a directory.
type Holding struct {
	Partition uint64 // identifies a partition of one service
	Epoch     uint64 // grows each time the partition moves to another node
	// To is the node that the partition is being handed to. The state is then either only here or
	// in both places. If another directory holds the partition with this epoch or a later one, that
	// one counts. Empty: the partition is held here.
	To string
}

// inspectBytes is roughly how much of a partition is read at a time.
const inspectBytes = 1 << 20

// Inspect opens the executed side of a box's directory, which no process may be using. It locks the
// directory until Close. Errors: ErrInUse if a process uses the directory, fs.ErrNotExist if there
// was never a box, and ErrCorrupt or ErrNewerFormat if the file cannot be read.
func Inspect(dir string) (*Inspection, error) {
	path := filepath.Join(dir, stateFile)
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("outbox %s: %w", dir, err)
	}
	l, err := statestore.Open(path, statestore.Config{})
	if err != nil {
		return nil, fmt.Errorf("outbox %s: %w", dir, named(err))
	}
	i := &Inspection{l: l}
	if err := i.readNode(); err != nil {
		return nil, errors.Join(fmt.Errorf("outbox %s: %w", dir, err), l.Close())
	}
	return i, nil
}

func (i *Inspection) readNode() error {
	text, err := i.l.Note(noteNode)
	if err != nil || text == nil {
		return err
	}
	var note nodeNote
	if err := json.Unmarshal(text, &note); err != nil {
		return err
	}
	i.node = note.Name
	return nil
}

// Close closes the file.
func (i *Inspection) Close() error { return i.l.Close() }

// Node returns the name of the node that owns the directory, or "" if it never started.
func (i *Inspection) Node() string { return i.node }

// Holdings returns the partitions whose state is here: first those that are held, then those being
// handed over, each sorted by number. The caller owns the slice.
func (i *Inspection) Holdings() []Holding {
	var list []Holding
	for _, state := range []statestore.State{statestore.Held, statestore.Offered} {
		for _, p := range i.l.Held(state) {
			h, _ := i.l.Where(p)
			list = append(list, Holding{Partition: p, Epoch: h.Epoch, To: h.To})
		}
	}
	return list
}

// Read calls each for all entries of a bucket, in the order of their keys. The partition must be
// one that Holdings has returned. Read stops at the first error of each and returns it. The slices
// are valid until each returns.
func (i *Inspection) Read(partition uint64, bucket string, each func(key, value []byte) error) error {
	if _, held := i.l.Holds(partition); !held {
		return i.readOffered(partition, bucket, each)
	}
	return i.l.View(partition, func(tx *statestore.Tx) error {
		for k, v := range tx.Bucket([]byte(bucket)).From(nil) {
			if err := each(k, v); err != nil {
				return err
			}
		}
		return nil
	})
}

// readOffered reads a partition that is being handed to another node, in the way that node would.
func (i *Inspection) readOffered(partition uint64, bucket string, each func(key, value []byte) error) error {
	for after := []byte(nil); ; {
		c, err := i.l.Export(partition, after, inspectBytes)
		if err != nil {
			return err
		}
		for _, pair := range c.Pairs {
			if key, ok := pair.In(bucket); ok {
				if err := each(key, pair.Value); err != nil {
					return err
				}
			}
		}
		if c.Last {
			return nil
		}
		after = c.Next
	}
}

// Following returns the durable calls that handlers have enqueued and that are not in the log yet.
// The node moves them there when it starts again.
func (i *Inspection) Following() ([]CallInfo, error) {
	var list []CallInfo
	for after := uint64(0); ; {
		items, err := i.l.NextFollow(after, followBatch)
		if err != nil || len(items) == 0 {
			return list, err
		}
		for _, item := range items {
			r, err := decodeCall(item.Kind, item.Data)
			if err != nil {
				return list, err
			}
			list = append(list, CallInfo{ID: r.id, Due: timeOf(r.due), Key: r.key, Method: r.method, State: pending.String(), Request: r.body})
			after = item.Seq
		}
	}
}
