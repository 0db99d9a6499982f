//go:build !linux && !wasm

package kv

// reread leaves the page cache alone, so a scrub sees the disk only where a page is not cached.
func (*boltFile) reread(_, _ int64) error { return nil }
