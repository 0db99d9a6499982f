package appproto

import (
	"strconv"

	"github.com/meshnode/meshnode/rpc"
)

// Authorize is the member "authorize" of a call. An app whose Authorize is inline runs that before the handler, and
// answers "denied" unless it admits the caller.
type Authorize struct {
	Method string // without the kind
	Exists bool
	Via    string
	// Callers is set only in a call of Authorize itself. The reply then has true, false or null for each of them.
	Callers []rpc.Identity
}

// Question returns the request for an Authorize that is not inline. request is that of the method, and may be nil.
func (a *Authorize) Question(request []byte) []byte {
	b := a.appendMembers(nil)
	if request != nil {
		b = append(append(b, `,"request":`...), request...)
	}
	return append(b, '}')
}

// appendTo appends the member, unless a is nil.
func (a *Authorize) appendTo(b []byte) []byte {
	if a == nil {
		return b
	}
	b = a.appendMembers(append(b, `,"authorize":`...))
	before := `,"callers":[`
	for i := range a.Callers {
		b = appendCaller(append(b, before...), &a.Callers[i])
		before = ","
	}
	if len(a.Callers) > 0 {
		b = append(b, ']')
	}
	return append(b, '}')
}

// appendMembers appends an object without its end.
func (a *Authorize) appendMembers(b []byte) []byte {
	b = appendString(b, `{"method":`, a.Method)
	b = strconv.AppendBool(append(b, `,"exists":`...), a.Exists)
	if a.Via != "" {
		b = appendString(b, `,"via":`, a.Via)
	}
	return b
}
