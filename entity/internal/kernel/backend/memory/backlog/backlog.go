// Package backlog holds the messages of an in-memory kind from their commit until the store or their target has them.
// Each target has a queue, and a goroutine while that is not empty. So messages keep their order, and a slow target delays no other.
package backlog

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/rpc"
)

// Sizes are in bytes.
const (
	maxSize       = 32 << 20
	maxTargetSize = maxSize / 4
	overhead      = 512 // of a message
)

// RetryFor is how long the first message of a queue is retried.
const RetryFor = 5 * time.Minute

// Sender passes on the first messages of a queue.
type Sender interface {
	// Send returns how many of the messages it has tried, which is at least one.
	Send(ctx context.Context, queued []*store.Message) (tried int, err error)
	// MayRetry reports whether messages may be sent again after an error of Send.
	MayRetry(err error) bool
}

// Backlog is safe for concurrent use.
type Backlog struct {
	lifetime context.Context
	sender   Sender
	log      zerolog.Logger // rate-limited

	mu           sync.Mutex
	queues       map[store.EntityID]*queue
	size         int
	sources      map[uint32]*source // by partition; only those with messages
	moveDeadline time.Time          // when AwaitMove stops waiting in any case; zero unless the node drains
}

// queue has the messages for one target, including those that are being sent.
type queue struct {
	messages []*store.Message
	calls    []*call // of each message
	size     int
	advanced time.Time // when it was created, or last lost its first message
	failure  error     // of the latest attempt
}

// source is a partition whose entities have sent messages.
type source struct {
	queued map[*queue]int // counts its messages
	added  time.Time      // when it has sent the latest
}

// call is the call that has sent some messages.
type call struct {
	partition uint32
	left      int
	hasLoss   bool
	sent      chan struct{}
}

// New returns a backlog that sends until lifetime is done.
func New(lifetime context.Context, sender Sender, log zerolog.Logger) *Backlog {
	return &Backlog{
		lifetime: lifetime, sender: sender, log: ratelog.Limit(log, 10),
		queues: map[store.EntityID]*queue{}, sources: map[uint32]*source{},
	}
}

func sizeOf(m *store.Message) int { return overhead + len(m.Target.Key) + len(m.Header) + len(m.Body) }

// Check returns an error if the backlog has no room for the messages of a call. One call may exceed the limits.
//
// A call that delivers a message of a backlog has twice the room. Otherwise a full backlog could wait for itself.
func (b *Backlog) Check(from *rpc.Info, messages []store.Message) *rpc.Error {
	factor := 1
	if from.Metadata[deliveryKey] != "" {
		factor = 2
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range messages {
		target := messages[i].Target
		if q := b.queues[target]; b.size >= factor*maxSize || q != nil && q.size >= factor*maxTargetSize {
			return errFull(target, q)
		}
	}
	return nil
}

// Add queues the messages of one call in a partition. It closes sent once the Sender has accepted all of them. If one is
// lost, sent stays open, so a caller that waits for it times out.
func (b *Backlog) Add(partition uint32, messages []store.Message) (sent chan struct{}) {
	c := &call{partition: partition, left: len(messages), sent: make(chan struct{})}
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	from := b.sources[partition]
	if from == nil {
		from = &source{queued: map[*queue]int{}}
		b.sources[partition] = from
	}
	from.added = now
	for _, m := range messages {
		q := b.queues[m.Target]
		if q == nil {
			q = &queue{advanced: now}
			b.queues[m.Target] = q
			go b.run(q)
		}
		q.messages = append(q.messages, &m)
		q.calls = append(q.calls, c)
		q.size += sizeOf(&m)
		b.size += sizeOf(&m)
		from.queued[q]++
	}
	return c.sent
}

// run sends the messages of a queue until it is empty.
func (b *Backlog) run(q *queue) {
	b.mu.Lock()
	queued := q.messages
	b.mu.Unlock()
	for len(queued) > 0 {
		tried, err := b.send(q, queued)
		if b.lifetime.Err() != nil && err != nil {
			tried = len(queued)
		}
		if err != nil {
			b.log.Error().Err(err).Str("method", queued[0].Method).Str("key", queued[0].Target.Key).Int("messages", tried).
				Msg("a message of an in-memory entity has failed, and is not sent again")
		}
		queued = b.remove(q, tried, err != nil)
	}
}

// send makes all attempts for the first messages of q.
func (b *Backlog) send(q *queue, queued []*store.Message) (tried int, err error) {
	began := time.Now()
	for retries := 0; ; retries++ {
		tried, err = b.sender.Send(b.lifetime, queued)
		if err == nil || !b.sender.MayRetry(err) || time.Since(began) > RetryFor {
			return tried, err
		}
		b.mu.Lock()
		q.failure = err
		b.mu.Unlock()
		if !pause.Sleep(b.lifetime, backoff.Delay(retries, 20*time.Millisecond, time.Second)) {
			return tried, err
		}
	}
}

// remove drops the first messages of q, and returns the others.
func (b *Backlog) remove(q *queue, count int, areLost bool) []*store.Message {
	b.mu.Lock()
	defer b.mu.Unlock()
	if count == len(q.messages) {
		delete(b.queues, q.messages[0].Target)
	}
	for i, m := range q.messages[:count] {
		q.size -= sizeOf(m)
		b.size -= sizeOf(m)
		c := q.calls[i]
		c.hasLoss = c.hasLoss || areLost
		if c.left--; c.left == 0 && !c.hasLoss {
			close(c.sent)
		}
		b.forgetLocked(c.partition, q)
	}
	clear(q.messages[:count])
	q.messages = q.messages[count:]
	q.calls = q.calls[count:]
	q.advanced = time.Now()
	q.failure = nil
	return q.messages
}

// forgetLocked notes that one message of a partition has left q.
func (b *Backlog) forgetLocked(partition uint32, q *queue) {
	from := b.sources[partition]
	if from.queued[q]--; from.queued[q] == 0 {
		delete(from.queued, q)
	}
	if len(from.queued) == 0 {
		delete(b.sources, partition)
	}
}
