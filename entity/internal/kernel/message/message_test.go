package message

import (
	"maps"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/call/messages"
)

func TestContinueTrace(t *testing.T) {
	parent := map[string]string{"traceparent": "p", "tracestate": "s", "secret": "x"}
	for _, c := range []struct {
		call messages.Message
		want map[string]string
	}{
		{messages.Message{}, map[string]string{"traceparent": "p", "tracestate": "s", sentBy: "p"}},
		{messages.Message{Metadata: map[string]string{"traceparent": "own"}}, map[string]string{"traceparent": "own", "tracestate": "s", sentBy: "own"}},
		{messages.Message{Delay: time.Second}, map[string]string{sentBy: "p"}},
	} {
		if ContinueTrace(&c.call, parent); !maps.Equal(c.call.Metadata, c.want) {
			t.Errorf("got %v, want %v", c.call.Metadata, c.want)
		}
	}
}
