// Package throttle limits how often an action, typically a log line, is repeated for a key.
package throttle

import (
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// Throttle allows each key once per Period, until maxKeys resets it. It is safe for concurrent use.
type Throttle struct {
	Period time.Duration

	mu   sync.Mutex
	last map[string]time.Time
}

// maxKeys bounds the memory of a Throttle. When it is reached, all keys are forgotten.
const maxKeys = 1024

// Allow reports whether key was not allowed within the last Period, and if so records now for it.
func (t *Throttle) Allow(key string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if last, ok := t.last[key]; ok && now.Sub(last) < t.Period {
		return false
	}
	if t.last == nil || len(t.last) >= maxKeys {
		t.last = make(map[string]time.Time)
	}
	t.last[key] = now
	return true
}

// Recently reports whether Allow returned true for key within the last Period.
func (t *Throttle) Recently(key string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	last, ok := t.last[key]
	return ok && now.Sub(last) < t.Period
}

// Logger is a logger with a Throttle for messages that would otherwise repeat.
type Logger struct {
	zerolog.Logger
	Throttle
}

// logPeriod is the minimum time between two log lines with the same key.
const logPeriod = 10 * time.Second

func NewLogger(log zerolog.Logger) *Logger {
	return &Logger{Logger: log, Throttle: Throttle{Period: logPeriod}}
}
