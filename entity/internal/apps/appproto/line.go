package appproto

import (
	"bytes"
	"encoding/json"
	"strconv"

	"github.com/meshnode/meshnode/internal/codec/jsonscan"
)

// Line is a line that an app sends during a call. Exactly one field of the first group is set.
type Line struct {
	Done    *Response
	Problem *Problem
	// Chunk is MessagePack.
	Chunk []byte
	// Emit is MessagePack, and has passed entityrpc.Address.
	Emit      []byte
	Query     *Message
	Call      *Message
	Rows      *RowsRequest
	Committed bool
	Presence  bool

	// Seq is the number of a request on a connection.
	Seq uint64
	// Cache, together with Done, means that the app has kept a cache.
	Cache bool
}

// Problem is the error with which a handler has failed.
type Problem struct {
	Status int // 400 to 599
	Body   json.RawMessage
	// Hidden means that the app may be passing on an error of the mesh, which users must not see.
	Hidden bool
	// Permanent means that the app passes on an error of the mesh that forbids retries.
	Permanent bool
}

// Error implements error.
func (p *Problem) Error() string { return string(p.Body) }

// Detail returns the text of the error, or "" if it has none.
func (p *Problem) Detail() string {
	var body struct {
		Detail string `json:"detail"`
	}
	_ = json.Unmarshal(p.Body, &body) // an app may send any other value
	return body.Detail
}

// ParseLine parses a line of a streamed HTTP response. Its error is a *Fault.
func ParseLine(text []byte) (line Line, err error) {
	var p parser
	o := p.object("", text)
	if len(o.members) != 1 {
		p.failAt("a line", `want exactly one of the members "chunk", "done" and "error"`)
	}
	line = parseResult(o)
	if line.Done != nil {
		line.Done.defaultReply()
	}
	o.finish()
	return line, p.err
}

// parseResult parses the members that HTTP and connections share. It returns an empty line if there is none of them.
func parseResult(o *object) Line {
	if raw := o.take("chunk"); raw != nil {
		return Line{Chunk: o.pack("chunk", raw)}
	}
	if raw := o.take("done"); raw != nil {
		return Line{Done: parseEffects(o.object("done", raw))}
	}
	if raw := o.take("error"); raw != nil {
		return Line{Problem: parseProblem(o.object("error", raw), raw)}
	}
	return Line{}
}

// parseProblem checks only the status of an error. body is the text of o.
func parseProblem(o *object, body json.RawMessage) *Problem {
	status, _ := strconv.Atoi(string(o.take("status")))
	if status < 400 || status > 599 {
		o.fail("status", "want an integer from 400 to 599")
	}
	return &Problem{Status: status, Body: body}
}

// ParseCallLine parses a connection's line that has the id of a call. Its error is a *Fault.
func ParseCallLine(text []byte) (line Line, err error) {
	if line, ok := parseUsualResult(text); ok {
		return line, nil
	}

	// After the members that only accompany another are taken, exactly one must remain.
	var p parser
	o := p.object("", text)
	o.take("id")
	seq := o.take("seq")
	cache := o.flag("cache")
	var audience []byte
	if o.has("emit") {
		audience = o.take("audience")
	}

	switch {
	case len(o.members) != 1:
		p.failAt("a line", `want exactly one of the members `+
			`"done", "error", "chunk", "emit", "query", "call", "rows", "presence" and "committed"`)
	case o.has("emit"):
		line.Emit = p.address(o.value("emit"), "audience", audience)
	case o.has("query"):
		query := p.object("query", o.take("query"))
		line.Query = new(parseMessage(query))
		line.Query.AsCaller = query.flag("as_caller")
		line.Query.Independent = query.flag("independent")
		query.finish()
	case o.has("call"):
		call := p.object("call", o.take("call"))
		line.Call = new(parseMessage(call))
		call.finish()
	case o.has("rows"):
		line.Rows = parseRows(p.object("rows", o.take("rows")))
	case o.has("committed"):
		line.Committed = o.take("committed") != nil
	case o.has("presence"):
		line.Presence = o.take("presence") != nil
	default:
		line = parseResult(o)
	}
	o.finish()

	isRequest := line.Done == nil && line.Problem == nil
	if isRequest {
		line.Seq, err = strconv.ParseUint(string(seq), 10, 64)
		if err != nil {
			p.failAt("seq", "want the number of the request")
		}
	}
	line.Cache = cache
	return line, p.err
}

// parseUsualResult parses a valid "done" line as the SDKs spell it. It scans the state once instead of twice.
func parseUsualResult(text []byte) (line Line, ok bool) {
	text, hasID := bytes.CutPrefix(text, []byte(`{"id":`))
	text = bytes.TrimLeft(text, "0123456789")
	text, line.Cache = bytes.CutPrefix(text, []byte(`,"cache":true`))
	text, isDone := bytes.CutPrefix(text, []byte(`,"done":`))
	text, complete := bytes.CutSuffix(text, []byte("}\n"))
	if !hasID || !isDone || !complete {
		return line, false
	}
	var p parser
	line.Done = parseEffects(p.object("", text))
	return line, p.err == nil
}

// PeekLine returns the id of a connection's line, or 0, and whether the line finishes that call. It reads no
// further than it must, so the rest of the line may be invalid or missing.
func PeekLine(text []byte) (id uint64, final bool) {
	d := jsonscan.Open(text)
	defer d.Close()
	if start, _ := d.ReadToken(); start.Kind() != '{' {
		return 0, false
	}
	for {
		name, err := d.ReadValue()
		if string(name) == `"done"` || string(name) == `"error"` {
			final = true
		}
		if err != nil {
			return id, final
		}

		// Only a request has a "seq", so either member settles whether the line is final.
		settled := final || string(name) == `"seq"`
		if id != 0 && settled {
			return id, final
		}

		value, err := d.ReadValue()
		if err != nil {
			return id, final
		}
		if string(name) == `"id"` {
			id, _ = strconv.ParseUint(string(value), 10, 64)
		}
	}
}
