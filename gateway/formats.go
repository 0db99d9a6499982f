package gateway

import (
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/transport/wire"
)

// format is the encoding of a request or response body.
type format int

const (
	formatJSON    format = iota // converted from and to msgpack
	formatMsgpack               // passed through unchanged
	formatRaw                   // any bytes, for methods whose type is []byte
)

func (f format) mediaType() string {
	return [...]string{"application/json", "application/msgpack", "application/octet-stream"}[f]
}

// formatOf returns the format for a media type without parameters.
func formatOf(media string) (f format, ok bool) {
	switch media {
	case "application/json", "text/json":
		return formatJSON, true
	case "application/msgpack", "application/x-msgpack", "application/vnd.msgpack":
		return formatMsgpack, true
	case "application/octet-stream":
		return formatRaw, true
	}
	return 0, false
}

// requestFormat returns the format of the request body. Form encoding is treated as JSON, because
// it is the default Content-Type of curl -d.
func requestFormat(h http.Header) (format, error) {
	text := h.Get("Content-Type")
	if text == "" || text == "application/json" {
		return formatJSON, nil
	}
	media, params, err := mime.ParseMediaType(text)
	if err == nil {
		f, ok := formatOf(media)
		if charset := params["charset"]; ok && (charset == "" || strings.EqualFold(charset, "utf-8")) {
			return f, nil
		}
		if media == "application/x-www-form-urlencoded" || strings.HasSuffix(media, "+json") {
			return formatJSON, nil
		}
	}
	return 0, &httpError{
		status: http.StatusUnsupportedMediaType,
		text:   fmt.Sprintf("the body has the type %.64q; want application/json, application/msgpack or application/octet-stream", text),
	}
}

// replyFormat negotiates the response format from the Accept header. It defaults to the request's
// format.
func replyFormat(h http.Header, request format) (format, error) {
	accept := strings.Join(h.Values("Accept"), ",")
	if accept == "" {
		return request, nil
	}
	best, quality := request, 0.0
	for part := range strings.SplitSeq(accept, ",") {
		media, params, _ := strings.Cut(strings.TrimSpace(part), ";")
		f, ok := formatOf(strings.ToLower(strings.TrimSpace(media)))
		if !ok && (media == "*/*" || media == "application/*") {
			f, ok = request, true
		}
		if q := qualityOf(params); ok && q > quality {
			best, quality = f, q
		}
	}
	if quality == 0 {
		return 0, &httpError{
			status: http.StatusNotAcceptable,
			text:   fmt.Sprintf("the client accepts %.64q; there is application/json, application/msgpack and application/octet-stream", accept),
		}
	}
	return best, nil
}

// qualityOf returns the q value, 0 to 1, in the parameters of an Accept entry.
func qualityOf(params string) float64 {
	for p := range strings.SplitSeq(params, ";") {
		if text, ok := strings.CutPrefix(strings.TrimSpace(p), "q="); ok {
			q, err := strconv.ParseFloat(text, 64)
			if err != nil || !(q >= 0 && q <= 1) {
				return 0
			}
			return q
		}
	}
	return 1
}

// encode converts a request body to a call's payload. It validates all but raw bodies. An empty body
// is an absent request, and stays empty.
func (f format) encode(body []byte) ([]byte, error) {
	if len(body) == 0 {
		return nil, nil
	}
	switch f {
	case formatJSON:
		packed, err := jsonpack.FromJSON(body)
		if err != nil {
			return nil, badRequest("the body is not JSON that can be sent: " + err.Error())
		}
		return packed, nil
	case formatMsgpack:
		if wire.Scan(body, wire.MaxDepth) != nil {
			return nil, badRequest("the body is not one msgpack value")
		}
	}
	return body, nil
}

// decode converts a reply to this format. If JSON is wanted and the reply is not msgpack, it
// returns a base64 string and raw is true.
func (f format) decode(reply []byte) (body []byte, raw bool) {
	if f != formatJSON {
		return reply, false
	}
	text, err := jsonpack.ToJSON(reply)
	if err != nil {
		text, _ = json.Marshal(reply)
	}
	return append(text, '\n'), err != nil
}
