package appproto

import (
	"bytes"
	"context"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

// Request is one run of a handler.
type Request struct {
	Method   string // such as "cart.Add"
	Key      string // valid UTF-8
	CallID   string
	Caller   rpc.Identity
	Metadata map[string]string
	Schema   uint32
	State    json.RawMessage // may be uncommitted
	Request  json.RawMessage // nil: absent
	Cache    any             // the Response.Cache of the run's direct predecessor
	Run      Run
	Process  Process // nil unless the entity is a participant
	Step     string  // the operation, if this is an attempt of a workflow's step
}

// Process runs a participant's handler in the process of its transaction, so both use the same code, even while that
// process is being replaced. Its errors are those of App.Invoke without ErrRetry, but the handler's is a *Problem.
type Process func(context.Context, *Request) (*Response, error)

// Run is what a handler can ask of its node. Values are MessagePack, or empty if absent. The first four methods
// wait until the run's state is committed. Only Query may be called concurrently.
type Run interface {
	Version(ctx context.Context) (uint64, error)
	SendChunk(chunk []byte) error
	Emit(event []byte) error
	Query(ctx context.Context, query *Message) (reply []byte, err error)
	Presence(ctx context.Context) ([]entityrpc.PresenceEntry, error)
	// Call calls a participant.
	Call(ctx context.Context, call *Message, in Process) (reply []byte, err error)
	// Rows returns the JSON text of the reply, or nil. After Unavailable, the run cannot succeed.
	Rows(*RowsRequest) (reply []byte, err error)
	// DiscardStaged discards the effects of Call and Rows, before the handler starts over in another process.
	DiscardStaged()
}

// Body returns the body of the HTTP request. It contains State unchanged, and null for an absent request.
func (r *Request) Body(version uint64) []byte {
	b := strconv.AppendUint(append(r.buffer(), `{"version":`...), version, 10)
	if r.Request == nil {
		b = append(b, `,"request":null`...)
	}
	return r.appendMembers(b)
}

// Line returns the call's line on a connection. cache is the id of the call whose cache is valid, or 0.
func (r *Request) Line(id, cache uint64) []byte {
	b := strconv.AppendUint(append(r.buffer(), `{"id":`...), id, 10)
	b = appendString(b, `,"call":{"method":`, r.Method)
	if cache != 0 {
		b = strconv.AppendUint(append(b, `,"cache":`...), cache, 10)
	}
	before := `,"metadata":{`
	for name, value := range r.Metadata {
		if !strings.HasPrefix(name, "mesh-") { // that prefix is internal to the nodes
			b, before = appendString(appendString(b, before, name), ":", value), ","
		}
	}
	if before == "," {
		b = append(b, '}')
	}
	b = r.appendMembers(b)
	if bytes.IndexByte(r.State, '\n') >= 0 { // white space from an HTTP app
		b = bytes.ReplaceAll(b, []byte("\n"), nil)
	}
	return append(b, "}\n"...)
}

func (r *Request) buffer() []byte {
	return make([]byte, 0, 240+len(r.Key)+len(r.State)+len(r.Request))
}

// appendMembers completes a call object with the members that HTTP and connections share.
func (r *Request) appendMembers(b []byte) []byte {
	b = appendString(b, `,"key":`, r.Key)
	b = appendString(b, `,"call_id":`, r.CallID)
	b = appendString(b, `,"caller":{"name":`, r.Caller.Name)
	b = appendString(b, `,"role":`, r.Caller.Role.String())
	b = strconv.AppendBool(append(b, `,"verified":`...), r.Caller.Verified)
	// Claims may come with white space, and must not break the line.
	if claims := r.Caller.Claims; claims != "" && json.Valid([]byte(claims)) {
		b = append(append(b, `,"claims":`...), strings.ToValidUTF8(strings.ReplaceAll(strings.ReplaceAll(claims, "\n", ""), "\r", ""), "\uFFFD")...)
	}
	if r.Caller.Connection != "" {
		b = appendString(b, `,"connection":`, r.Caller.Connection)
	}
	b = strconv.AppendUint(append(b, `},"schema":`...), uint64(r.Schema), 10)
	if r.Request != nil {
		b = append(append(b, `,"request":`...), r.Request...)
	}
	return append(append(append(b, `,"state":`...), r.State...), '}')
}

func appendString(b []byte, before, text string) []byte {
	b, _ = jsontext.AppendQuote(append(b, before...), text) // it replaces invalid UTF-8
	return b
}
