package registers

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/meshnode/meshnode/internal/disk"
)

// LegacyKind is the kind of the registers that version 0.3 kept among its rollouts.
const LegacyKind = "block"

// maxFileBytes has room for a full set of the largest registers, and as many appended ones.
const maxFileBytes = 4 << 30

// minAppends is how many registers may be appended to a small file before it is rewritten.
const minAppends = 100

// file saves a set as lines, each a JSON array of registers. A change appends a line, so that it costs the same in a set of any size.
//
// Invariant: if room is positive, the file consists of size bytes of whole lines.
type file struct {
	fs          disk.FS
	path        string
	rolloutFile string
	set         *set

	lock chan struct{} // guards the next fields; a mutex that is held across a sync would stall virtual time
	size int64
	room int // the registers that may be appended before the next rewrite
}

func newFile(fsys disk.FS, rolloutFile string, s *set) *file {
	return &file{fs: fsys, path: rolloutFile + ".registers", rolloutFile: rolloutFile, set: s, lock: make(chan struct{}, 1)}
}

func (f *file) load() error {
	if err := f.read(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("reading the registers in %s: %w; delete the file to get them from the other members", f.path, err)
	}
	newer, err := f.set.merge(f.readLegacy())
	if err == nil && len(newer) > 0 {
		err = f.save(newer)
	}
	if err != nil {
		return fmt.Errorf("moving the registers from %s to %s: %w", f.rolloutFile, f.path, err)
	}
	return nil
}

// read ignores a damaged last line, which a power failure leaves of an append. The first line is written atomically.
func (f *file) read() error {
	data, err := disk.ReadUpTo(f.fs, f.path, maxFileBytes)
	lines := slices.Collect(bytes.Lines(data))
	for i := 0; i < len(lines) && err == nil; i++ {
		var list []Register
		if err = json.Unmarshal(lines[i], &list); err == nil {
			_, err = f.set.merge(list)
		} else if mayBeTorn := i > 0 && i == len(lines)-1; mayBeTorn {
			return nil
		}
	}
	return err
}

// readLegacy returns the registers among the rollouts. The planner reports any damage of that file.
func (f *file) readLegacy() (list []Register) {
	var records []struct {
		Kind    string `json:"kind"`
		Key     string `json:"service"`
		Value   string `json:"user"`
		Counter uint64 `json:"counter"`
		Author  string `json:"author"`
	}
	data, _ := disk.ReadFile(f.fs, f.rolloutFile)
	_ = json.Unmarshal(data, &records)
	for _, r := range records {
		if r.Kind == LegacyKind {
			list = append(list, Register(r))
		}
	}
	return list
}

// save makes registers durable that the set has merged.
func (f *file) save(newer []Register) (err error) {
	f.lock <- struct{}{}
	defer func() { <-f.lock }()
	if len(newer) > f.room {
		err = f.rewrite()
	} else {
		err = f.append(newer)
	}
	if err != nil {
		f.room = 0
	}
	return err
}

func (f *file) rewrite() error {
	all := slices.Collect(f.set.all)
	data := encodeLine(all)
	f.size = int64(len(data))
	f.room = max(len(all), minAppends)
	return cmp.Or(f.fs.MkdirAll(filepath.Dir(f.path)), disk.WriteFile(f.fs, f.path, data))
}

func (f *file) append(newer []Register) error {
	out, err := f.fs.Open(f.path, os.O_RDWR)
	if err != nil {
		return err
	}
	n, err := out.WriteAt(encodeLine(newer), f.size)
	f.size += int64(n)
	f.room -= len(newer)
	return cmp.Or(err, out.Sync(), out.Close())
}

func encodeLine(list []Register) []byte {
	line, _ := json.Marshal(list) // It has only strings and numbers.
	return append(line, '\n')
}
