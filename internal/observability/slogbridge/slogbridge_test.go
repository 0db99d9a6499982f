package slogbridge

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
)

func writerTo(h slog.Handler) *slogWriter {
	return &slogWriter{func() *slog.Logger { return slog.New(h) }}
}

// brokenSink is a handler that panics.
type brokenSink struct{ slog.Handler }

func (brokenSink) Enabled(context.Context, slog.Level) bool { return true }

func (brokenSink) Handle(context.Context, slog.Record) error { panic("handler") }

// A handler that panics loses its lines, and a line that is no JSON is passed on as it is.
func TestWriterWithPanicsAndInvalidJSON(t *testing.T) {
	t.Parallel()
	if _, err := writerTo(brokenSink{}).Write([]byte("{}")); err == nil || !strings.Contains(err.Error(), "panicked") {
		t.Errorf("the error is %v", err)
	}
	for _, line := range []string{"plain", `{"a":`, `[1]`, ""} {
		var out bytes.Buffer
		if _, err := writerTo(slog.NewJSONHandler(&out, nil)).Write([]byte(line)); err != nil || !strings.Contains(out.String(), `"msg"`) {
			t.Errorf("%q: %v, %s", line, err, out.String())
		}
	}
}
