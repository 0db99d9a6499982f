package delivery

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/observability/metrics"
)

// attemptResult is an index into outcomes.
type attemptResult int

const (
	outcomeDelivered attemptResult = iota
	outcomeFailed
	outcomePostponed
	outcomeDead
	outcomePoison
	outcomeSkipped
	outcomeReported
)

var outcomes = [...]string{"delivered", "failed", "postponed", "dead", "poison", "skipped", "reported"}

type stats struct {
	outcomes [len(outcomes)]metrics.Counter
	lateness metrics.Histogram
}

func (s *service) collect(sink *metrics.Sink) {
	sink.Family("meshnode_queue_user_limited_total", "Users' messages refused for their number, size or delay. A rise means an abusive page, or dead letters that fill a user's quota.")
	sink.Counter(s.usersLimited.Load())
}

func (s *stats) collect(sink *metrics.Sink) {
	sink.Family("meshnode_queue_deliveries_total", "Attempts by this node to deliver a message or timer. Failed ones are retried. Postponed ones waited for a saturated node or key, for other suspects of a crash, for an earlier message of their batch, or for a leave. Dead and poison ones became dead letters, the latter by crashing processes. Skipped ones were ticks of periodic timers that failed for good. Reported ones failed for good, and their senders get the error as a reply.", "outcome")
	for i, name := range outcomes {
		sink.Counter(s.outcomes[i].Load(), name)
	}
	sink.Family("meshnode_queue_lateness_seconds", "Time from when a message or timer was due to its first attempt, including the wait for earlier messages to its key.")
	sink.Histogram(&s.lateness)
}

const (
	// backlogTTL limits the queries that scrapes and polls cause.
	backlogTTL = 5 * time.Second
	// backlogWait is how long a scrape waits for a query before it reports the previous result.
	backlogWait = 250 * time.Millisecond
	// backlogMaxAge is the age from which a poll no longer gets the previous result. Unlike scrapes, polls may be days apart.
	backlogMaxAge = 3 * backlogTTL
	// maxKindLabels bounds the series of the backlog, because senders choose the names of kinds.
	maxKindLabels = 200
	// otherKinds is the label of all further kinds.
	otherKinds = "other"
)

// backlogGauges reports the store's backlog. It queries the store only when it is scraped or polled.
type backlogGauges struct {
	ctx    context.Context
	store  *storeclient.Client
	latest atomic.Pointer[backlogReading] // nil if the latest query failed

	mu   sync.Mutex
	next time.Time // the earliest time of the next query
	// labels has each value of the label kind that was reported. It keeps a series at 0 after its backlog has gone.
	labels map[string]bool
}

// backlogReading is the result of a query, and when it arrived.
type backlogReading struct {
	store.Backlog
	at time.Time
}

func (g *backlogGauges) refresh() {
	g.mu.Lock()
	stale := !time.Now().Before(g.next)
	if stale {
		g.next = time.Now().Add(backlogTTL)
	}
	g.mu.Unlock()
	if !stale {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if backlog, err := g.store.Backlog(g.ctx); err == nil {
			g.latest.Store(&backlogReading{Backlog: backlog, at: time.Now()})
		} else {
			g.latest.Store(nil)
		}
	}()
	select {
	case <-done:
	case <-time.After(backlogWait):
	}
}

// activity returns adminrpc.ActivityReply.Backlog.
func (g *backlogGauges) activity() *adminrpc.Backlog {
	g.refresh()
	b := g.latest.Load()
	if b == nil || time.Since(b.at) > backlogMaxAge {
		return nil
	}
	backlog := new(adminrpc.Backlog)
	for _, k := range b.Kinds {
		backlog.Kinds = append(backlog.Kinds, adminrpc.KindBacklog{Kind: k.Kind, Due: k.Due, Age: b.Now.Sub(k.Oldest)})
	}
	return backlog
}

func (g *backlogGauges) collect(s *metrics.Sink) {
	g.refresh()
	b := g.latest.Load()
	if b == nil {
		return
	}
	s.Family("meshnode_queue_due_messages", "Messages and timers in the store that are ready and that no node has claimed, up to 10,000. All nodes report the same store, so aggregate with max. Absent while the store is down.")
	s.Gauge(float64(b.Due))
	s.Family("meshnode_queue_blocked_messages", "Messages that wait behind an earlier message to their key, up to 10,000. Growth means that a key's handler fails or is too slow.")
	s.Gauge(float64(b.Blocked))
	s.Family("meshnode_queue_scheduled_messages", "Messages and timers that wait for their time or a retry, or are being delivered, up to 1,000.")
	s.Gauge(float64(b.Scheduled))
	s.Family("meshnode_queue_oldest_due_seconds", "How long the oldest ready message or timer has waited for a node to claim it. Steady growth means that delivery cannot keep up.")
	if b.Oldest.IsZero() {
		s.Gauge(0)
	} else {
		s.Gauge(b.Now.Sub(b.Oldest).Seconds())
	}
	s.Family("meshnode_queue_dead_letters", "Dead letters in the store, up to 10,000. Each stays until you retry or drop it.")
	s.Gauge(float64(b.Dead))

	labels, kinds := g.byLabel(&b.Backlog)
	s.Family("meshnode_queue_kind_due_messages", "Messages and timers of one kind or service that are ready and that no node has claimed, up to 10,000. A kind appears with its first backlog, and all beyond the first 200 count as other. Aggregate with max.", "kind")
	for _, label := range labels {
		s.Gauge(float64(kinds[label].due), label)
	}
	s.Family("meshnode_queue_kind_oldest_due_seconds", "How long the oldest ready message or timer of one kind or service has waited for a node to claim it. Steady growth means that its handlers cannot keep up.", "kind")
	for _, label := range labels {
		s.Gauge(kinds[label].age.Seconds(), label)
	}
}

// labelBacklog is the backlog of the kinds that share a label.
type labelBacklog struct {
	due int
	age time.Duration
}

// byLabel returns all values of the label kind in order, and their backlogs.
func (g *backlogGauges) byLabel(b *store.Backlog) ([]string, map[string]labelBacklog) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.labels == nil || len(g.labels) > maxKindLabels { // Names whose backlog has gone make room.
		g.labels = map[string]bool{otherKinds: true}
	}
	kinds := map[string]labelBacklog{}
	for _, k := range b.Kinds {
		label := strings.ToValidUTF8(k.Kind, "\uFFFD") // as the sink does, which would otherwise repeat a series
		if !g.labels[label] && len(g.labels) > maxKindLabels {
			label = otherKinds
		}
		g.labels[label] = true
		sum := kinds[label]
		kinds[label] = labelBacklog{due: sum.due + k.Due, age: max(sum.age, b.Now.Sub(k.Oldest))}
	}
	return slices.Sorted(maps.Keys(g.labels)), kinds
}
