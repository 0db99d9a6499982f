package node

import (
	"log/slog"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/observability/slogbridge"
)

// FromSlog returns a logger whose lines go to log, with their levels and fields. It is for
// Config.Logger, and for the loggers of other packages of this module.
//
//	node.Config{Logger: node.FromSlog(slog.Default())}
func FromSlog(log *slog.Logger) zerolog.Logger { return slogbridge.To(log) }
