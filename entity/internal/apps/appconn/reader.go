package appconn

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/apps/appproto"
)

var errTooLong = errors.New("the line is too long")

// readLine returns a copy of the next line. If that exceeds limit bytes, it skips the line, and returns its start
// with errTooLong.
func (c *conn) readLine(limit int) ([]byte, error) {
	parts := make([][]byte, 0, 1)
	size := 0
	for {
		part, err := c.in.ReadSlice('\n')
		size += len(part)
		tooLong := size > limit+len("\n")
		if !tooLong {
			parts = append(parts, bytes.Clone(part))
		}
		switch {
		case err == bufio.ErrBufferFull:
			continue
		case err != nil:
			return nil, err
		case tooLong:
			return parts[0], errTooLong
		case len(parts) == 1:
			return parts[0], nil
		default:
			return slices.Concat(parts...), nil
		}
	}
}

// read handles the app's lines until the connection fails, or a line that belongs to no call is invalid.
func (c *conn) read() error {
	for {
		line, err := c.readLine(appproto.MaxResponse)
		var invalid error
		if err == errTooLong {
			invalid = c.violation(lineTooLong,
				"more than %d bytes; a state may have %d", appproto.MaxResponse, appproto.MaxState)
		} else if err != nil {
			return err
		}

		// An invalid line of a call fails only that call.
		if id, final := appproto.PeekLine(line); id != 0 {
			c.deliver(id, line, final, invalid)
			continue
		}
		if invalid != nil {
			return invalid
		}
		if err := c.control(line); err != nil {
			return err
		}
	}
}

// deliver passes a line to its call, or fails the call if invalid is not nil.
func (c *conn) deliver(id uint64, line []byte, final bool, invalid error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.liveness.hear(final)

	call := c.calls[id]
	finish, wasCanceled := c.canceled[id]
	switch {
	case call != nil && !call.finished:
		call.receiveLocked(line, final, invalid)
	case id > c.lastID.Load():
		_ = c.violation(unknownCall, "dropped a line for call %d, which the node has not sent", id)
	case !wasCanceled:
		_ = c.violation(finishedCall, "dropped a line for call %d, which already has its result", id)
	case final:
		delete(c.canceled, id)
		finish()
	}
}

// control handles a line that belongs to no call.
func (c *conn) control(text []byte) error {
	var line struct {
		Pong     bool
		Debugger bool // with Pong
		Started  []uint64
		Drain    bool
		Late     *struct{ Method, Key, Detail string }
	}
	if err := json.Unmarshal(text, &line); err != nil {
		return c.violation(invalidLine, "%.64q: %v", text, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case line.Pong:
		c.liveness.pong()
		c.mayHitBreakpoint = line.Debugger && c.pool.cfg.AllowBreakpoints
		c.setStalled(false)
	case line.Started != nil:
		c.liveness.hear(false)
		for _, id := range line.Started {
			if call := c.calls[id]; call != nil { // It may have been canceled.
				call.leaveWindowLocked()
			}
		}
	case line.Drain:
		c.draining = time.Now()
		c.retired.Store(true)
		c.pool.cfg.Changed()
		c.closeIfDrainedLocked()
	case line.Late != nil:
		late := line.Late
		_ = c.violation(lateEffect, "%.128s for key %.128q: %.500s", late.Method, late.Key, late.Detail)
	default: // It may be from a newer SDK.
		_ = c.violation(invalidLine, `%.64q: want a call's "id", a list in "started", "pong", "drain" or "late"`, text)
	}
	return nil
}
