// Package format converts between the bodies that clients send and read, and the MessagePack payloads of calls.
package format

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/transport/wire"
)

// Format is the encoding of a request or response body.
type Format int

const (
	JSON    Format = iota // converted from and to msgpack
	Msgpack               // passed through unchanged
	Raw                   // any bytes, for methods whose type is []byte
)

func (f Format) MediaType() string {
	return [...]string{"application/json", "application/msgpack", "application/octet-stream"}[f]
}

// Of returns the format for a media type without parameters.
func Of(media string) (f Format, ok bool) {
	switch media {
	case "application/json", "text/json":
		return JSON, true
	case "application/msgpack", "application/x-msgpack", "application/vnd.msgpack":
		return Msgpack, true
	case "application/octet-stream":
		return Raw, true
	}
	return 0, false
}

// Encode converts a request body to a call's payload. It validates all but raw bodies. An empty body
// is an absent request, and stays empty. The error is meant for the client.
func (f Format) Encode(body []byte) ([]byte, error) {
	if len(body) == 0 {
		return nil, nil
	}
	switch f {
	case JSON:
		packed, err := jsonpack.FromJSON(body)
		if err != nil {
			return nil, fmt.Errorf("the body is not JSON that can be sent: %w", err)
		}
		return packed, nil
	case Msgpack:
		if wire.Scan(body, wire.MaxDepth) != nil {
			return nil, errors.New("the body is not one msgpack value")
		}
	}
	return body, nil
}

// Decode converts a reply to this format. JSON ends with a newline. If JSON is wanted and the reply is not
// msgpack, the body is a base64 string.
func (f Format) Decode(reply []byte) (body []byte, isBase64 bool) {
	if f != JSON {
		return reply, false
	}
	text, err := jsonpack.ToJSON(reply)
	if err != nil {
		text, _ = json.Marshal(reply)
	}
	return append(text, '\n'), err != nil
}

// ToJSON converts a payload to a JSON value, without a newline. A payload that is not msgpack becomes a base64 string.
func ToJSON(payload []byte) json.RawMessage {
	text, _ := JSON.Decode(payload)
	return text[:len(text)-1]
}

// OptionalJSON is ToJSON for a member that is omitted if the payload is empty.
func OptionalJSON(payload []byte) json.RawMessage {
	if len(payload) == 0 {
		return nil
	}
	return ToJSON(payload)
}

// Line encodes v as one line of JSON, with its newline. Callers pass only types that cannot fail to encode.
func Line(v any) []byte {
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(v)
	return []byte(b.String())
}
