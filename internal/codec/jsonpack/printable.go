package jsonpack

import "encoding/json"

// Printable returns a value that encoding/json prints as the JSON form of body, or as base64 if
// body is not MessagePack. It returns nil for an empty body.
func Printable(body []byte) any {
	if len(body) == 0 {
		return nil
	}
	if text, err := ToJSON(body); err == nil {
		return json.RawMessage(text)
	}
	return body
}
