package main

import (
	"io"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"
)

// The log formats.
const (
	logConsole = "console"
	logJSON    = "json"
)

// logTime is the time format in the log: RFC 3339 to the millisecond.
const logTime = "2006-01-02T15:04:05.000Z07:00"

// logFlags are the flags for a node's log.
type logFlags struct {
	level  zerolog.Level
	format string // empty: console on a terminal, otherwise json
}

// add adds the flags to cmd.
func (f *logFlags) add(cmd *cobra.Command) {
	levels := []string{"trace", "debug", "info", "warn", "error"}
	flagOf(cmd, &f.level, "log-level", "", "info", "log from this `level` on: trace, debug, info, warn or error",
		func(text string) (zerolog.Level, error) {
			for _, level := range levels {
				if text == level {
					return zerolog.ParseLevel(text)
				}
			}
			return zerolog.NoLevel, wantOneOf(levels)
		})
	completeChoices(cmd, "log-level", levels)
	choiceFlag(cmd, &f.format, "log-format", "", "",
		"`format` of the log: console for people or json for programs; without it, console on a terminal and json elsewhere", logConsole, logJSON)
}

// json reports whether the log on w is in JSON.
func (f *logFlags) json(w io.Writer) bool {
	return f.format == logJSON || f.format == "" && !isTerminal(w)
}

// logger returns the logger that writes to w.
func (f *logFlags) logger(w io.Writer) zerolog.Logger {
	out := w
	if !f.json(w) {
		out = zerolog.ConsoleWriter{Out: w, NoColor: !colours(w), TimeFormat: "15:04:05.000"}
	}
	return zerolog.New(out).Level(f.level).Hook(stamp{})
}

// stamp adds the time to each line. zerolog's own timestamp has whole seconds unless a global
// variable is changed.
type stamp struct{}

// Run implements zerolog.Hook.
func (stamp) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	e.Str(zerolog.TimestampFieldName, time.Now().Format(logTime))
}
