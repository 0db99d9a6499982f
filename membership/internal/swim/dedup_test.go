package swim

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// compound joins messages into a compound message, as memberlist does.
func compound(messages ...string) string {
	b := []byte{compoundMessage, byte(len(messages))}
	for _, m := range messages {
		b = binary.BigEndian.AppendUint16(b, uint16(len(m)))
	}
	return string(b) + strings.Join(messages, "")
}

// summed puts a checksum in front of a message.
func summed(message string) string {
	b := binary.BigEndian.AppendUint32([]byte{crcMessage}, crc32.ChecksumIEEE([]byte(message)))
	return string(b) + message
}

// labelled puts a cluster's label in front of a message.
func labelled(t testing.TB, message string) string {
	t.Helper()
	b, err := memberlist.AddLabelHeaderToPacket([]byte(message), "prod")
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

const (
	aliveA = "\x04A is alive"
	aliveB = "\x04B is alive"
	probe  = "\x00ping"
	dead   = "\x05A is dead"
)

func TestDedupDropsRepeats(t *testing.T) {
	wrong := []byte(summed(aliveA))
	wrong[2] ^= 1
	for _, c := range []struct {
		name    string
		packets []string // one after the other
		want    string   // what is left of the last one
	}{
		{"new", []string{aliveA}, aliveA},
		{"repeated", []string{aliveA, aliveA}, ""},
		{"another message", []string{aliveA, aliveB}, aliveB},
		{"with a checksum", []string{aliveA, summed(aliveA)}, ""},
		{"in a label", []string{labelled(t, aliveA), labelled(t, aliveA)}, ""},
		{"a probe comes again", []string{probe, probe}, probe},
		{"a death comes again", []string{dead, dead}, dead},
		{"all of several", []string{compound(aliveA, aliveB), compound(aliveB, aliveA)}, ""},
		{"some of several", []string{aliveA, compound(probe, aliveA, dead, aliveB)}, compound(probe, dead, aliveB)},
		{"twice in one", []string{compound(aliveA, probe, aliveA)}, compound(aliveA, probe)},
		{"none of several", []string{compound(aliveA, probe), compound(probe, aliveB)}, compound(probe, aliveB)},
		{"label and checksum", []string{aliveA, labelled(t, summed(compound(aliveA, probe)))}, labelled(t, compound(probe))},
		{"nothing new, label and checksum", []string{aliveA, labelled(t, summed(compound(aliveA)))}, ""},
		{"all new, label and checksum", []string{labelled(t, summed(compound(aliveA)))}, labelled(t, summed(compound(aliveA)))},
		{"a wrong checksum passes through", []string{aliveA, string(wrong)}, string(wrong)},
		{"and is not recorded", []string{string(wrong), aliveA}, aliveA},
		{"truncated", []string{aliveA, compound(aliveA, aliveB)[:20]}, compound(aliveA, aliveB)[:20]},
		{"more promised than there is", []string{aliveA, "\x07\xff\x00\x01\x04"}, "\x07\xff\x00\x01\x04"},
		{"empty parts", []string{aliveA, compound("", aliveA, "")}, compound("", "")},
		{"several of none", []string{"\x07\x00rest", "\x07\x00rest"}, "\x07\x00rest"},
		{"a broken label", []string{"\xf4\x20", "\xf4\x20"}, "\xf4\x20"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d, now := newDedupFilter(), time.Now()
			var got []byte
			for _, p := range c.packets {
				got = d.strip([]byte(p), now)
			}
			if string(got) != c.want || (got == nil) != (c.want == "") {
				t.Errorf("left %q, want %q", got, c.want)
			}
		})
	}
}

// After a member died, left or contested a name, all messages count as new.
func TestDedupResets(t *testing.T) {
	d, now := newDedupFilter(), time.Now()
	for range 3 {
		if d.strip([]byte(aliveA), now) == nil {
			t.Fatal("a message was dropped after reset")
		}
		now = now.Add(dedupWindow) // so that it is in the former window
		d.strip([]byte(probe), now)
		if d.strip([]byte(aliveA), now) != nil {
			t.Fatal("a repeat was not dropped")
		}
		d.reset()
	}
}

// A message counts as known for at least one window and at most two, or for less time when there
// are many messages.
func TestDedupWindow(t *testing.T) {
	d, start := newDedupFilter(), time.Now()
	for _, c := range []struct {
		at   time.Duration
		kept bool
	}{
		{0, true},
		{dedupWindow - 1, false},
		{dedupWindow, false}, // it is in the window before
		{2*dedupWindow - 1, false},
		{2 * dedupWindow, true},  // the repeat did not prolong it
		{5 * dedupWindow, false}, // in the window before, as no packet came
		{7 * dedupWindow, true},
	} {
		if kept := d.strip([]byte(aliveA), start.Add(c.at)) != nil; kept != c.kept {
			t.Errorf("after %v: kept is %v", c.at, kept)
		}
	}
	now := start.Add(8 * dedupWindow)
	d.strip([]byte(probe), now)
	now = now.Add(dedupWindow)
	d.strip([]byte(probe), now)
	if d.strip([]byte(aliveA), now) == nil {
		t.Error("a message of two windows ago was dropped")
	}
	for i := range 3 * maxDedupWindow {
		d.strip(binary.BigEndian.AppendUint32([]byte{aliveMessage}, uint32(i)), now)
		if len(d.current) > maxDedupWindow || len(d.previous) > maxDedupWindow {
			t.Fatalf("%d and %d remembered", len(d.current), len(d.previous))
		}
	}
	if d.strip([]byte(aliveA), now) == nil {
		t.Error("news from before much another message was dropped")
	}
}

// parts splits a packet in the simplest way. ok is false if the packet is malformed.
func parts(packet []byte) (found [][]byte, ok bool) {
	body, _, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err != nil {
		return nil, false
	}
	if len(body) > crcHeader && body[0] == crcMessage {
		body = body[crcHeader:]
	}
	if len(body) < 3 || body[0] != compoundMessage {
		return [][]byte{body}, true
	}
	at := 2 + 2*int(body[1])
	for i := range int(body[1]) {
		if len(body) < 2*i+4 {
			return nil, false
		}
		size := int(binary.BigEndian.Uint16(body[2*i+2:]))
		if at+size > len(body) {
			return nil, false
		}
		found = append(found, body[at:at+size])
		at += size
	}
	return found, true
}

// For any input, strip returns parts of the packet, in order. It removes only alive messages that
// came before, and does not modify the packet itself.
func FuzzStrip(f *testing.F) {
	for _, second := range []string{
		aliveA, compound(aliveA, probe, aliveB), summed(compound(aliveB, aliveA)), labelled(f, summed(compound(aliveA, dead))),
		compound("", aliveA)[:8], "\x07\xff\xff\xff\x04", "\x0c\x00\x00\x00\x00\x04", "\xf4\x01x\x04", compound(),
	} {
		f.Add([]byte(compound(aliveA, aliveA)), []byte(second))
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		d, now := newDedupFilter(), time.Now()
		seen := map[string]bool{}
		for _, packet := range [][]byte{first, second} {
			before := bytes.Clone(packet)
			left := d.strip(packet, now)
			if !bytes.Equal(packet, before) {
				t.Fatal("the packet was changed")
			}
			checkLeft(t, packet, left, seen)
		}
	})
}

// checkLeft checks what is left of a packet against the messages that came before.
func checkLeft(t *testing.T, packet, left []byte, seen map[string]bool) {
	t.Helper()
	all, ok := parts(packet)
	if !ok {
		if !bytes.Equal(left, packet) {
			t.Fatalf("a malformed packet was changed: %q", left)
		}
		for i := range packet { // memberlist may read it in part
			for j := i; j <= len(packet) && len(packet) < 300; j++ {
				seen[string(packet[i:j])] = true
			}
		}
		return
	}
	kept, repeats := [][]byte(nil), false
	if left != nil {
		if kept, ok = parts(left); !ok {
			t.Fatalf("the remainder is malformed: %q", left)
		}
	}
	for _, part := range all {
		switch {
		case len(kept) > 0 && bytes.Equal(part, kept[0]):
			kept = kept[1:]
		case len(part) == 0 || part[0] != aliveMessage || !seen[string(part)]:
			t.Fatalf("lost %q", part)
		default:
			repeats = true
		}
		seen[string(part)] = true
	}
	if len(kept) > 0 {
		t.Fatalf("out of order, or not there: %q", kept)
	}
	if !repeats && !bytes.Equal(left, packet) {
		t.Fatalf("nothing was repeated, and %q became %q", packet, left)
	}
}
