package wal

import (
	"errors"
	"fmt"
)

// Errors of a log, for errors.Is. Errors of the disk (disk.ErrFull, disk.ErrReadOnly,
// disk.ErrInUse) are wrapped.
var (
	// ErrClosed means that the log was closed.
	ErrClosed = errors.New("wal: the log is closed")
	// ErrBroken means that a write or a sync failed, so that the contents of the disk are unknown.
	// The error wraps the cause. The log accepts no more records until it is opened again. Records
	// that were being written when it broke may be there then, or not.
	ErrBroken = errors.New("wal: the log accepts no more records until it is reopened")
	// ErrCorrupt means that a file is corrupt. The error is a *CorruptError.
	ErrCorrupt = errors.New("wal: corrupt")
	// ErrNewerFormat means that a file was written by a later version. The error is a
	// *NewerFormatError.
	ErrNewerFormat = errors.New("wal: newer format")
	// ErrTooLarge means that the record is longer than Config.MaxRecord.
	ErrTooLarge = errors.New("wal: record too large")
	// ErrKind means that a record had kind 0, which is reserved for the log.
	ErrKind = errors.New("wal: kind 0 is reserved")
	// ErrGone means that the position's file was released or never existed.
	ErrGone = errors.New("wal: no such position, or released")
	// ErrReadOnly means that the log was opened with Config.ReadOnly.
	ErrReadOnly = errors.New("wal: opened read-only")
	// ErrCheckpointing means that another checkpoint is in progress.
	ErrCheckpointing = errors.New("wal: a checkpoint is in progress")
)

// CorruptError says where a file is corrupt. errors.Is matches it with ErrCorrupt.
type CorruptError struct {
	File   string // path of the file
	Offset int64  // of the invalid record or header
	Why    string
}

// Error includes the file and the offset.
func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s: corrupt at offset %d: %s", e.File, e.Offset, e.Why)
}

// Is makes errors.Is match ErrCorrupt.
func (e *CorruptError) Is(target error) bool { return target == ErrCorrupt }

// NewerFormatError names a file whose format this version does not know. errors.Is matches it with
// ErrNewerFormat.
type NewerFormatError struct {
	File    string // path of the file
	Version int    // of the file's format
}

// Error includes the file and both versions.
func (e *NewerFormatError) Error() string {
	return fmt.Sprintf("%s: format %d, this version reads up to %d", e.File, e.Version, formatVersion)
}

// Is makes errors.Is match ErrNewerFormat.
func (e *NewerFormatError) Is(target error) bool { return target == ErrNewerFormat }
