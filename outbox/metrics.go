package outbox

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/metrics"
)

// lookShare is how many times longer than a look at all calls the next look has to wait. A look
// holds the lock that new calls need, for about 0.1 s with a million calls.
const lookShare = 100

// lookout looks at a box for its metrics, as often as it costs little.
type lookout struct {
	box *Box

	mu     sync.Mutex
	latest Status
	next   time.Time // when to look again
}

func (l *lookout) status() Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	if began := time.Now(); !began.Before(l.next) {
		l.latest = l.box.Status()
		l.next = time.Now().Add(lookShare * time.Since(began))
	}
	return l.latest
}

// collect adds the metrics of the box, unless it is closed.
func (l *lookout) collect(s *metrics.Sink) {
	if l.box.partitions.Load() == nil {
		return
	}
	now := l.status()
	s.Family("meshnode_outbox_calls", "Durable calls in the outbox of this node, by state: pending ones are to be made, later ones are not due yet, dead ones are dead letters, and of done ones the result is kept. A steady rise of pending ones means that their owners do not serve them. Each dead one wants a look.", "state")
	for state, n := range map[string]int{"pending": now.Pending, "later": now.Later, "dead": now.Dead, "done": now.Done} {
		s.Gauge(float64(n), state)
	}
	s.Family("meshnode_outbox_failing_calls", "Pending durable calls whose latest attempt failed. A value above 0 for long means handlers that fail, or a service that nobody serves.")
	s.Gauge(float64(now.Failing))
	oldest := 0.0
	if !now.Oldest.IsZero() {
		oldest = time.Since(now.Oldest).Seconds()
	}
	s.Family("meshnode_outbox_oldest_call_age_seconds", "Since when the oldest durable call that is due has been pending; 0 if there is none. A steady rise means a call that does not get through.")
	s.Gauge(oldest)
	s.Family("meshnode_outbox_partitions", "Partitions whose durable calls this node executes (held), and those that it owns and whose state has not arrived (awaited). Durable calls of awaited ones wait.", "state")
	s.Gauge(float64(now.Holds), "held")
	s.Gauge(float64(now.Waiting), "awaited")
	s.Family("meshnode_outbox_log_bytes", "Bytes of the log of durable calls on the disk. It falls with each checkpoint.")
	s.Gauge(float64(now.LogBytes))
	broken := 0.0
	if now.Broken != "" {
		broken = 1
	}
	s.Family("meshnode_outbox_broken", "1 if the outbox takes no more calls because its log cannot be written. Then look at the disk, and start the node again.")
	s.Gauge(broken)
	now.Counts.collect(s)
}

func (c *Counts) collect(s *metrics.Sink) {
	for _, one := range []struct {
		name, help string
		value      uint64
	}{
		{"enqueued", "Durable calls that this node has accepted. A rise is traffic.", c.Enqueued},
		{"done", "Durable calls of this node that were executed. It should rise as fast as those enqueued.", c.Done},
		{"dead", "Durable calls of this node that became dead letters. Any rise wants a look at them.", c.Dead},
		{"checkpoints", "Checkpoints of the outbox. A rise goes with traffic.", c.Checkpoints},
		{"executed", "Calls that handlers with state in the outbox have executed on this node, ordinary ones included. A rise is traffic.", c.Executed},
		{"duplicates", "Durable calls that came again after they had been executed, and got their first reply. A rise goes with retries.", c.Duplicates},
		{"bad_headers", "Durable calls refused because their metadata could not be read. Any rise means a caller of another version, or a broken one.", c.BadHeaders},
		{"poisonous", "Durable calls given up because too many processes died executing them. Any rise means a request that kills its handler.", c.Poisonous},
		{"not_held", "Durable calls refused because the state of their partition had not arrived yet. A rise for a moment goes with members that join or leave.", c.NotHeld},
		{"fetched", "Partitions whose durable state this node got from another one. A rise goes with members that join or leave.", c.Fetched},
		{"orphans_served", "Partitions served from an empty state because their holder did not come back. Any rise means that effects may be lost.", c.OrphansServed},
		{"relinquished", "Partitions given up because another node had claimed them in the meantime. A rise goes with networks that were cut.", c.Relinquished},
		{"refused", "Durable calls of handlers that can never be accepted, such as one with the ID of another call. Any rise is a bug in a handler.", c.Refused},
	} {
		s.Family("meshnode_outbox_"+one.name+"_total", one.help)
		s.Counter(one.value)
	}
}
