package swim

import (
	"bytes"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership/internal/throttle"
)

// logWriter forwards memberlist's log to zerolog, and extracts the events that memberlist reports
// only there. memberlist's errors concern single packets and streams, so they become warnings.
type logWriter struct {
	log   zerolog.Logger
	muted atomic.Bool       // set after Stop, when timers of memberlist may still run
	kinds throttle.Throttle // see repeated

	onTCPOnly func(name string) // called for members that answer by TCP only; may be nil
	onSuspect func(name string) // called for members that do not answer a probe; may be nil
	onRefute  func()            // called when this node refutes a suspicion or its death; may be nil
}

// linesPerSecond limits the log lines of each level, since remote hosts can trigger them at any
// rate.
const linesPerSecond = 20

func newLogWriter(log zerolog.Logger) *logWriter {
	burst := func() zerolog.Sampler {
		return &zerolog.BurstSampler{Burst: linesPerSecond, Period: time.Second}
	}
	return &logWriter{kinds: throttle.Throttle{Period: time.Minute}, log: log.Sample(zerolog.LevelSampler{
		DebugSampler: burst(), InfoSampler: burst(), WarnSampler: burst(),
	})}
}

// Write logs one line of the form "[LEVEL] memberlist: text".
func (w *logWriter) Write(line []byte) (int, error) {
	if w.muted.Load() {
		return len(line), nil
	}
	level := zerolog.DebugLevel
	text := line
	if tag, rest, ok := bytes.Cut(line, []byte("] ")); ok && len(tag) > 0 && tag[0] == '[' {
		text = rest
		switch string(tag[1:]) {
		case "ERR", "ERROR", "WARN":
			level = zerolog.WarnLevel
		case "INFO":
			level = zerolog.InfoLevel
		}
	}
	text = bytes.TrimPrefix(bytes.TrimSpace(text), []byte("memberlist: "))
	if name, ok := tcpOnly(text); ok && w.onTCPOnly != nil {
		w.onTCPOnly(name)
		level = zerolog.DebugLevel // the Delegate logs a periodic summary instead
	}
	if name, ok := between(text, "Suspect ", " has failed"); ok && w.onSuspect != nil {
		w.onSuspect(name)
	}
	if w.onRefute != nil && (bytes.HasPrefix(text, []byte("Refuting a suspect ")) || bytes.HasPrefix(text, []byte("Refuting a dead "))) {
		w.onRefute()
	}
	if routine(text) || abortedByStop(text) || w.repeated(text) {
		level = zerolog.DebugLevel
	}
	w.log.WithLevel(level).Str("from", "gossip").Msg(string(text))
	return len(line), nil
}

// repeated reports whether a line is of one of three noisy kinds, and that kind was logged within
// the last minute. A member without a route, such as of another IP family, causes them each round.
func (w *logWriter) repeated(text []byte) bool {
	for _, kind := range [...]string{"Failed to send ", "Refuting a suspect ", "Push/Pull with "} {
		if bytes.HasPrefix(text, []byte(kind)) {
			return !w.kinds.Allow(kind, time.Now())
		}
	}
	return false
}

// routine reports whether a line is expected whenever a node restarts: other members still gossip
// the death or the metadata of its previous process. It also covers stale alive messages about
// members that have left. A refuted suspicion is not routine, because it means that this node was
// too slow to answer.
func routine(text []byte) bool {
	return bytes.HasPrefix(text, []byte("Refuting a dead ")) || bytes.HasPrefix(text, []byte("Refuting an alive ")) ||
		bytes.HasPrefix(text, []byte("ignoring alive message")) && bytes.HasSuffix(text, []byte(ErrTombstone.Error()))
}

// abortedByStop reports whether a line is about a stream that this node has closed itself, as it does when it stops.
func abortedByStop(text []byte) bool {
	const emptyPipe = `discarding stream with unacceptable label "": from=pipe` // LocalState was canceled before it wrote.
	return string(text) == emptyPipe ||
		bytes.Contains(text, []byte(io.ErrClosedPipe.Error())) || bytes.Contains(text, []byte(net.ErrClosed.Error()))
}

// between returns the part of text between a prefix and the first occurrence of end.
func between(text []byte, prefix, end string) (name string, ok bool) {
	rest, ok := bytes.CutPrefix(text, []byte(prefix))
	if !ok {
		return "", false
	}
	part, _, ok := bytes.Cut(rest, []byte(end))
	return string(part), ok
}

// tcpOnly parses the log line about a member that answers probes by TCP but not by UDP.
func tcpOnly(text []byte) (name string, ok bool) {
	return between(text, "Was able to connect to ", " over TCP but UDP probes failed")
}
