package rest

import (
	"fmt"
	"mime"
	"net/http"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/gateway/internal/format"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/respond"
)

// requestFormat returns the format of the request body. Form encoding is treated as JSON, because
// it is the default Content-Type of curl -d.
func requestFormat(h http.Header) (format.Format, error) {
	text := h.Get("Content-Type")
	if text == "" || text == "application/json" {
		return format.JSON, nil
	}
	if media, params, err := mime.ParseMediaType(text); err == nil {
		isUTF8 := params["charset"] == "" || strings.EqualFold(params["charset"], "utf-8")
		if f, ok := format.Of(media); ok && isUTF8 {
			return f, nil
		}
		if media == "application/x-www-form-urlencoded" || strings.HasSuffix(media, "+json") {
			return format.JSON, nil
		}
	}
	return 0, problem.New(http.StatusUnsupportedMediaType, fmt.Sprintf(
		"the body has the type %.64q; want application/json, application/msgpack or application/octet-stream", text))
}

// replyFormat negotiates the response format from the Accept header. It defaults to the request's
// format.
func replyFormat(h http.Header, request format.Format) (format.Format, error) {
	accept := strings.Join(h.Values("Accept"), ",")
	if accept == "" {
		return request, nil
	}
	best := request
	bestQuality := 0.0
	for part := range strings.SplitSeq(accept, ",") {
		media, params, _ := strings.Cut(strings.TrimSpace(part), ";")
		f, ok := format.Of(strings.ToLower(strings.TrimSpace(media)))
		if media == "*/*" || media == "application/*" {
			f, ok = request, true
		}
		if quality := qualityOf(params); ok && quality > bestQuality {
			best = f
			bestQuality = quality
		}
	}
	if bestQuality == 0 {
		return 0, problem.New(http.StatusNotAcceptable, fmt.Sprintf(
			"the client accepts %.64q; there is application/json, application/msgpack and application/octet-stream", accept))
	}
	return best, nil
}

// streamedType returns the media type in which the client wants a streamed reply, or "".
func streamedType(h http.Header) string {
	for _, accept := range h["Accept"] {
		for part := range strings.SplitSeq(accept, ",") {
			media, params, _ := strings.Cut(part, ";")
			media = strings.ToLower(strings.TrimSpace(media))
			streamed := media == respond.MediaNDJSON || media == respond.MediaEvents
			if streamed && qualityOf(params) > 0 {
				return media
			}
		}
	}
	return ""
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
