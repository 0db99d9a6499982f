// Package slogbridge writes the lines of a zerolog logger through log/slog.
package slogbridge

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"time"

	"github.com/rs/zerolog"
)

// To returns a logger whose lines go to log, with their levels and fields.
func To(log *slog.Logger) zerolog.Logger {
	return zerolog.New(&slogWriter{func() *slog.Logger { return log }})
}

// OrDefault returns log, unless it is the zero value. The default logger writes warnings and errors to slog.Default(),
// and follows later calls of slog.SetDefault.
func OrDefault(log zerolog.Logger) zerolog.Logger {
	if !reflect.ValueOf(log).IsZero() {
		return log
	}
	return zerolog.New(&slogWriter{slog.Default}).Level(zerolog.WarnLevel)
}

// slogWriter turns lines of JSON, as zerolog writes them, into records.
type slogWriter struct{ to func() *slog.Logger }

func (w *slogWriter) Write(line []byte) (int, error) { return w.WriteLevel(zerolog.NoLevel, line) }

// WriteLevel implements zerolog.LevelWriter. zerolog reports its errors on stderr.
func (w *slogWriter) WriteLevel(level zerolog.Level, line []byte) (n int, err error) {
	defer func() { // the handler is the application's code
		if p := recover(); p != nil {
			err = fmt.Errorf("the slog.Handler panicked: %v", p)
		}
	}()
	ctx := context.Background()
	at := slogLevel(level)
	handler := w.to().Handler()
	if !handler.Enabled(ctx, at) {
		return len(line), nil
	}
	r := slog.NewRecord(time.Now(), at, "", 0)
	if err := readLine(&r, line); err != nil {
		r.Message = string(line)
	}
	return len(line), handler.Handle(ctx, r)
}

func slogLevel(level zerolog.Level) slog.Level {
	switch level {
	case zerolog.TraceLevel:
		return slog.LevelDebug - 4
	case zerolog.DebugLevel:
		return slog.LevelDebug
	case zerolog.WarnLevel:
		return slog.LevelWarn
	case zerolog.ErrorLevel, zerolog.FatalLevel, zerolog.PanicLevel:
		return slog.LevelError
	}
	return slog.LevelInfo
}

// readLine adds the fields of a line to a record, in their order.
func readLine(r *slog.Record, line []byte) error {
	d := json.NewDecoder(bytes.NewReader(line))
	d.UseNumber()
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return errors.Join(err, errors.New("no object"))
	}
	for d.More() {
		t, err := d.Token()
		if err != nil {
			return err
		}
		var value any
		if err := d.Decode(&value); err != nil {
			return err
		}
		switch name, _ := t.(string); name {
		case zerolog.MessageFieldName:
			r.Message, _ = value.(string)
		case zerolog.LevelFieldName, zerolog.TimestampFieldName: // the record has them
		default:
			r.AddAttrs(slog.Any(name, plainNumber(value)))
		}
	}
	return nil
}

// plainNumber returns a number as an integer if it is one, and other values as they are.
func plainNumber(value any) any {
	number, ok := value.(json.Number)
	if !ok {
		return value
	}
	if n, err := number.Int64(); err == nil {
		return n
	}
	f, _ := number.Float64()
	return f
}
