package exact

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A cache contains these entries. Others are ignored.
//
//	program-<hash of the sources>.gz     a program
//	compiled-<hash of the program>/      its compiled form for wazero, over 70 MB
//	build-<random>/                      a build in progress
//	new-<random>                         a program being written
const (
	programPrefix  = "program-"
	compiledPrefix = "compiled-"
	buildPrefix    = "build-"
	newPrefix      = "new-"
)

// keepEntries is the number of entries kept of each kind. keepBuilds is how long unfinished builds
// and files are kept.
const (
	keepEntries = 5
	keepBuilds  = 24 * time.Hour
)

// programCache is a directory of built programs, keyed by source hash.
type programCache string

func (c programCache) file(hash string) string {
	return filepath.Join(string(c), programPrefix+hash[:32]+".gz")
}

// load returns the program with the given source hash, or nil if it is missing or damaged.
func (c programCache) load(hash string) *Program {
	f, err := os.Open(c.file(hash))
	if err != nil {
		return nil
	}
	defer f.Close()
	p, err := Unpack(f)
	if err != nil {
		return nil
	}
	touch(f.Name())
	return p
}

// save stores a program and removes the oldest ones. Other processes may do the same concurrently,
// so a file gets its final name only once it is complete.
func (c programCache) save(hash string, p *Program) (err error) {
	f, err := os.CreateTemp(string(c), newPrefix)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrCache, err)
	}
	err = errors.Join(p.Pack(f), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), c.file(hash))
	}
	if err != nil {
		_ = os.Remove(f.Name())
		// Windows does not replace a file that another process has open.
		if c.load(hash) == nil {
			return fmt.Errorf("%w: %w", ErrCache, err)
		}
	}
	prune(string(c), time.Now())
	return nil
}

// compiledDir returns the directory for wazero's compiled form of p, and marks it as used.
func compiledDir(cache string, p *Program) (string, error) {
	dir := filepath.Join(cache, compiledPrefix+p.Hash[:32])
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", fmt.Errorf("%w: %w", ErrCache, err)
	}
	touch(dir)
	prune(cache, time.Now())
	return dir, nil
}

// touch updates the modification time by which prune evicts entries. It ignores errors, so that a
// read-only cache works.
func touch(name string) {
	now := time.Now()
	_ = os.Chtimes(name, now, now)
}

// prune keeps the keepEntries most recently used programs and compiled forms, and removes the rest
// and any unfinished build older than keepBuilds. If a removal fails, the next prune retries it.
func prune(cache string, now time.Time) {
	entries, err := os.ReadDir(cache)
	if err != nil {
		return
	}
	kinds := make(map[string][]fs.FileInfo)
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			continue
		}
		for _, prefix := range []string{programPrefix, compiledPrefix, buildPrefix, newPrefix} {
			if strings.HasPrefix(e.Name(), prefix) {
				kinds[prefix] = append(kinds[prefix], info)
			}
		}
	}
	for prefix, infos := range kinds {
		slices.SortFunc(infos, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
		for i, info := range infos {
			old := i >= keepEntries
			if prefix == buildPrefix || prefix == newPrefix {
				old = now.Sub(info.ModTime()) > keepBuilds
			}
			if old {
				_ = os.RemoveAll(filepath.Join(cache, info.Name()))
			}
		}
	}
}
