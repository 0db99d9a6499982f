package membership

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

// logWriter forwards memberlist's log lines. Their errors are about single packets and streams, so
// they are logged as warnings at most.
type logWriter struct {
	log   zerolog.Logger
	muted atomic.Bool // set after Stop, when timers of memberlist may still run
	kinds throttle    // see repeated

	onPacketLoss func(name string) // called for members that answer by TCP only; may be nil
	onSuspect    func(name string) // called for members that do not answer a probe; may be nil
}

// linesPerSecond limits the log lines of each level, whatever arrives from outside.
const linesPerSecond = 20

func newLogWriter(log zerolog.Logger) *logWriter {
	burst := func() zerolog.Sampler {
		return &zerolog.BurstSampler{Burst: linesPerSecond, Period: time.Second}
	}
	return &logWriter{kinds: throttle{period: reportEvery}, log: log.Sample(zerolog.LevelSampler{
		DebugSampler: burst(), InfoSampler: burst(), WarnSampler: burst(),
	})}
}

// Write logs one line of the form "[LEVEL] memberlist: text".
func (w *logWriter) Write(line []byte) (int, error) {
	if w.muted.Load() {
		return len(line), nil
	}
	level, text := zerolog.DebugLevel, line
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
	if name, ok := tcpOnly(text); ok && w.onPacketLoss != nil {
		w.onPacketLoss(name)
		level = zerolog.DebugLevel // logPacketLoss logs it now and then, for all members together
	}
	if name, ok := suspected(text); ok && w.onSuspect != nil {
		w.onSuspect(name)
	}
	if routine(text) || w.repeated(text) {
		level = zerolog.DebugLevel
	}
	w.log.WithLevel(level).Str("from", "gossip").Msg(string(text))
	return len(line), nil
}

// repeated reports whether a line is of a kind that was logged within the last minute. A member
// without a route, such as one of another IP family, causes these lines in every round.
func (w *logWriter) repeated(text []byte) bool {
	for _, kind := range [...]string{"Failed to send ", "Refuting a suspect ", "Push/Pull with "} {
		if bytes.HasPrefix(text, []byte(kind)) {
			return !w.kinds.allow(kind, time.Now())
		}
	}
	return false
}

// routine reports whether a line is about something that happens whenever a node comes back under
// its name. Others still spread the end of its former process, or what that process said about
// itself. Members that were cut off may also report a member as live that has left. A refuted
// suspicion is not routine, since it means that this node was too slow to answer.
func routine(text []byte) bool {
	return bytes.HasPrefix(text, []byte("Refuting a dead ")) || bytes.HasPrefix(text, []byte("Refuting an alive ")) ||
		bytes.HasPrefix(text, []byte("ignoring alive message")) && bytes.HasSuffix(text, []byte(errTombstone.Error()))
}

// tcpOnly returns the name of the member that, according to a line, answers by TCP but not by UDP.
// memberlist reports this only in its log.
func tcpOnly(text []byte) (name string, ok bool) {
	rest, ok := bytes.CutPrefix(text, []byte("Was able to connect to "))
	if !ok {
		return "", false
	}
	at, _, ok := bytes.Cut(rest, []byte(" over TCP but UDP probes failed"))
	return string(at), ok
}

// suspected returns the name of the member that, according to a line, has just failed a probe.
// memberlist reports this only in its log.
func suspected(text []byte) (name string, ok bool) {
	rest, ok := bytes.CutPrefix(text, []byte("Suspect "))
	if !ok {
		return "", false
	}
	at, _, ok := bytes.Cut(rest, []byte(" has failed"))
	return string(at), ok
}

// limitedLog is a log with a throttle for lines that would repeat.
type limitedLog struct {
	zerolog.Logger
	throttle
}

// throttle allows each key once per period.
type throttle struct {
	period time.Duration

	mu   sync.Mutex
	last map[string]time.Time
}

// throttleKeys is how many keys are remembered. Beyond it, all are forgotten.
const throttleKeys = 1024

// allow reports whether something about key may be logged now, and records that it was.
func (t *throttle) allow(key string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if last, ok := t.last[key]; ok && now.Sub(last) < t.period {
		return false
	}
	if t.last == nil || len(t.last) >= throttleKeys {
		t.last = make(map[string]time.Time)
	}
	t.last[key] = now
	return true
}

// recently reports whether something about key was logged within the last period.
func (t *throttle) recently(key string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	last, ok := t.last[key]
	return ok && now.Sub(last) < t.period
}
