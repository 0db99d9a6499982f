package appproto

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
	"time"
)

// Limits of a response, in bytes.
const (
	MaxState = 4 << 20
	// MaxResponse limits a body, or one line of a streamed reply.
	MaxResponse = 16 << 20
)

// Response holds the effects of a handler. All values but State are MessagePack.
type Response struct {
	Reply        []byte
	State        json.RawMessage // nil: unchanged
	Schema       uint32          // 0: unchanged
	Timers       []Timer
	CancelTimers []string
	Send         []Message
	Publish      [][]byte
	Delete       bool
}

// Timer is an element of the member "timers".
type Timer struct {
	Name, Method string
	Request      []byte
	// When is the member that holds the schedule: "after" or "every" for Duration, "at" for At, and
	// "cron" for Cron and Zone.
	When       string
	Duration   time.Duration
	At         time.Time
	Cron, Zone string
}

// Message is an element of the member "send".
type Message struct {
	Method, Key string
	Request     []byte
	After       time.Duration
}

// ParseResponse parses the body of a 2xx response. Its error is a *Fault.
func ParseResponse(text []byte) (*Response, error) {
	if len(bytes.TrimSpace(text)) == 0 {
		text = []byte("{}")
	}
	var p parser
	r := parseEffects(p.object("", text))
	return r, p.err
}

func parseEffects(o *object) *Response {
	r := &Response{Reply: o.value("reply"), State: o.take("state")}
	if len(r.State) > MaxState {
		o.fail("state", "%d bytes; want at most %d", len(r.State), MaxState)
	}
	if raw := o.optional("schema"); raw != nil {
		schema, err := strconv.ParseUint(string(raw), 10, 32)
		if r.Schema = uint32(schema); err != nil || schema == 0 {
			o.fail("schema", "want an integer from 1 to %d", uint32(math.MaxUint32))
		}
	}
	for t := range o.objects("timers") {
		r.Timers = append(r.Timers, parseTimer(t))
	}
	for path, raw := range o.elements("cancel_timers") {
		var name string
		o.decode(path, raw, &name, "a string")
		r.CancelTimers = append(r.CancelTimers, name)
	}
	for m := range o.objects("send") {
		r.Send = append(r.Send, Message{m.text("method", true), m.text("key", true), m.value("request"), m.duration("after")})
	}
	for path, raw := range o.elements("publish") {
		r.Publish = append(r.Publish, o.pack(path, raw))
	}
	if raw := o.optional("delete"); raw != nil {
		o.decode(o.pathOf("delete"), raw, &r.Delete, "true or false")
	}
	o.finish()
	return r
}

func parseTimer(o *object) Timer {
	t := Timer{Name: o.text("name", true), Method: o.text("method", true), Request: o.value("request")}
	for _, member := range []string{"after", "every", "at", "cron"} {
		if isNull(o.members[member]) {
			o.take(member)
			continue
		}
		if t.When != "" {
			o.fail(member, "the timer has %q already; want one schedule", t.When)
		}
		switch t.When = member; member {
		case "after", "every":
			t.Duration = o.duration(member)
		case "at":
			o.decode(o.pathOf(member), o.take(member), &t.At, `a time such as "2030-01-02T15:04:05Z"`)
		case "cron":
			t.Cron = o.text(member, true)
		}
	}
	if t.Zone = o.text("zone", false); t.Zone != "" && t.When != "cron" {
		o.fail("zone", "only a cron timer has a time zone")
	}
	if o.finish(); t.When == "" { // finish first: an unknown member is the more useful error
		o.failAt(o.path, `want one of the members "after", "every", "at" and "cron"`)
	}
	return t
}

// Line is one line of a streamed reply. Exactly one of Chunk, Done and Problem is set.
type Line struct {
	Chunk   []byte // MessagePack
	Done    *Response
	Problem json.RawMessage // the body of an error
	Status  int             // of the Problem, 400 to 599
}

// ParseLine parses a line of a streamed reply. Its error is a *Fault.
func ParseLine(text []byte) (line Line, err error) {
	var p parser
	o := p.object("", text)
	switch {
	case p.err != nil:
	case len(o.members) != 1:
		p.failAt("a line", `want exactly one of the members "chunk", "done" and "error"`)
	case o.members["chunk"] != nil:
		line.Chunk = o.value("chunk")
	case o.members["done"] != nil:
		line.Done = parseEffects(p.object("done", o.take("done")))
	case o.members["error"] != nil:
		line.Problem = o.take("error")
		line.Status, _ = strconv.Atoi(string(p.object("error", line.Problem).take("status")))
		if line.Status < 400 || line.Status > 599 {
			p.failAt("error.status", "want an integer from 400 to 599")
		}
	default:
		o.known = []string{"chunk", "done", "error"}
		o.finish()
	}
	return line, p.err
}
