package swim

import (
	"encoding/binary"
	"hash/crc32"
	"hash/maphash"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// dedupFilter drops alive messages that are byte-for-byte identical to one that memberlist received
// recently. In a cluster of 1,000, each node receives each join about thirty times, and memberlist
// decodes every copy before it discards it.
//
// A repeated alive message has no effect until a member dies, leaves or has a name conflict; reset
// must be called then. For example, a member that moved to another address is rejected until its
// previous process is dead, and its message must then pass again.
//
// Invariant: the messages in current and previous were passed to memberlist since the last reset,
// in the current or the previous window.
type dedupFilter struct {
	seed maphash.Seed

	mu       sync.Mutex
	current  map[uint64]struct{}
	previous map[uint64]struct{}
	rotated  time.Time // when the window of current began
}

const (
	dedupWindow    = 15 * time.Second
	maxDedupWindow = 8192 // a window that reaches this many messages is rotated early
)

func newDedupFilter() *dedupFilter {
	return &dedupFilter{seed: maphash.MakeSeed(), current: map[uint64]struct{}{}}
}

// reset makes all messages count as new.
func (d *dedupFilter) reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.current)
	d.previous = nil
}

// strip removes repeated messages from an unencrypted packet. It returns the remainder, which may
// be packet itself, or nil if nothing remains. Malformed packets are returned unchanged.
func (d *dedupFilter) strip(packet []byte, now time.Time) []byte {
	body, _, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err != nil {
		return packet
	}
	label := packet[:len(packet)-len(body)]
	if len(body) > crcHeader && body[0] == crcMessage {
		if crc32.ChecksumIEEE(body[crcHeader:]) != binary.BigEndian.Uint32(body[1:crcHeader]) {
			return packet
		}
		body = body[crcHeader:]
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rotateLocked(now)
	switch {
	case len(body) > 0 && body[0] == aliveMessage:
		if d.seenLocked(body) {
			return nil
		}
	case len(body) > 2 && body[0] == compoundMessage:
		return d.stripCompoundLocked(packet, label, body)
	}
	return packet
}

// stripCompoundLocked is strip for a compound message. Its format is the byte 7, the number of
// messages, their lengths in two bytes each, and the messages.
func (d *dedupFilter) stripCompoundLocked(packet, label, body []byte) []byte {
	count := int(body[1])
	lengths := body[2:]
	if len(lengths) < 2*count {
		return packet
	}
	rest := lengths[2*count:]
	kept := make([][]byte, 0, count)
	for i := range count {
		size := int(binary.BigEndian.Uint16(lengths[2*i:]))
		if size > len(rest) {
			return packet
		}
		message := rest[:size]
		rest = rest[size:]
		if size == 0 || message[0] != aliveMessage || !d.seenLocked(message) {
			kept = append(kept, message)
		}
	}
	switch len(kept) {
	case count:
		return packet
	case 0:
		return nil
	}
	out := append(make([]byte, 0, len(packet)), label...)
	out = append(out, compoundMessage, byte(len(kept)))
	for _, m := range kept {
		out = binary.BigEndian.AppendUint16(out, uint16(len(m)))
	}
	for _, m := range kept {
		out = append(out, m...)
	}
	return out
}

// seenLocked reports whether a message was passed on recently, and records it if not. If memberlist
// drops the message because its queue is full, a copy passes again two windows later.
func (d *dedupFilter) seenLocked(message []byte) bool {
	sum := maphash.Bytes(d.seed, message)
	if _, ok := d.current[sum]; ok {
		return true
	}
	if _, ok := d.previous[sum]; ok {
		return true // a repeat does not extend the lifetime of the entry
	}
	d.current[sum] = struct{}{}
	return false
}

// rotateLocked begins a new window if the present one is over or full.
func (d *dedupFilter) rotateLocked(now time.Time) {
	if now.Sub(d.rotated) < dedupWindow && len(d.current) < maxDedupWindow {
		return
	}
	d.previous = d.current
	d.current = make(map[uint64]struct{}, len(d.current)/2)
	d.rotated = now
}
