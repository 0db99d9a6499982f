package cli

import (
	"io"
	"slices"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
)

// Values of --log-format.
const (
	LogConsole = "console"
	LogJSON    = "json"
)

// logTime is the log's timestamp format: RFC 3339 with milliseconds.
const logTime = "2006-01-02T15:04:05.000Z07:00"

// LogFlags configure a logger.
type LogFlags struct {
	Level  zerolog.Level
	Format string // empty: console on a terminal, otherwise json
}

// AddTo adds --log-level and --log-format to cmd.
func (f *LogFlags) AddTo(cmd *cobra.Command) {
	levels := []string{"trace", "debug", "info", "warn", "error"}
	Flag(cmd, &f.Level, "log-level", "", "info", "minimum log `level`: trace, debug, info, warn or error",
		func(text string) (zerolog.Level, error) {
			if !slices.Contains(levels, text) {
				return zerolog.NoLevel, WantOneOf(levels)
			}
			return zerolog.ParseLevel(text)
		})
	CompleteChoices(cmd, "log-level", levels)
	ChoiceFlag(cmd, &f.Format, "log-format", "", "",
		"log `format`: console or json; defaults to console on a terminal and json otherwise", LogConsole, LogJSON)
}

// JSON reports whether a logger that writes to w uses JSON.
func (f *LogFlags) JSON(w io.Writer) bool {
	return f.Format == LogJSON || f.Format == "" && !render.IsTerminal(w)
}

// Logger returns a logger that writes to w.
func (f *LogFlags) Logger(w io.Writer) zerolog.Logger {
	out := w
	if !f.JSON(w) {
		out = zerolog.ConsoleWriter{Out: w, NoColor: !render.UseColor(w), TimeFormat: "15:04:05.000"}
	}
	return zerolog.New(out).Level(f.Level).Hook(timestampHook{})
}

// timestampHook adds the time to each log entry. zerolog's own timestamp has only second resolution
// unless a global variable is changed.
type timestampHook struct{}

// Run implements zerolog.Hook.
func (timestampHook) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	e.Str(zerolog.TimestampFieldName, time.Now().Format(logTime))
}
