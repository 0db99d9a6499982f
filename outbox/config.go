package outbox

import (
	"context"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/storage/disk"
	"github.com/meshnode/meshnode/rpc"
)

// Defaults of Config.
const (
	DefaultExpire      = 24 * time.Hour
	DefaultRetention   = time.Hour
	DefaultAttempt     = 5 * time.Second
	DefaultConcurrency = 256
	DefaultMaxPending  = 10_000_000
	DefaultMaxResults  = 100_000
	DefaultCheckpoint  = 64 << 20
	DefaultHandover    = 10 * time.Second
	DefaultGiveUpAfter = 10 * time.Minute
	DefaultMaxCrashes  = 3
)

// Orphans configures what happens to partitions whose holder does not come back.
type Orphans struct {
	// ServeAfter is how long the new owner of a partition looks for its holder before it starts
	// with an empty state. Effects that only the lost holder knows are then lost, and calls that it
	// had executed may be executed again. Each such partition is counted (orphans_served) and
	// logged. 0: the new owner waits until the holder is back, or until Box.Abandon is called for
	// it.
	ServeAfter time.Duration
}

// Config configures a box. The zero value works.
type Config struct {
	// Expire is how long a call without a timeout of its own is tried before it becomes a dead
	// letter. 0: DefaultExpire.
	Expire time.Duration
	// Retention is how long the sender keeps results for Await. The receiver remembers an executed
	// call until this long after the call's expiry. 0: DefaultRetention.
	Retention time.Duration
	// MaxResults is how many results are kept in memory. The oldest are dropped first. 0:
	// DefaultMaxResults.
	MaxResults int
	// Attempt is how long one attempt may take. 0: DefaultAttempt.
	Attempt time.Duration
	// BackoffMin and BackoffMax bound the pause between attempts, which doubles after each failure.
	// 0: 50 ms and 5 s.
	BackoffMin, BackoffMax time.Duration
	// Concurrency is how many calls are made at the same time. Calls of one key are made one after
	// the other. 0: DefaultConcurrency.
	Concurrency int
	// MaxPending is how many pending calls the box holds. It refuses further calls with
	// ResourceExhausted. 0: DefaultMaxPending.
	MaxPending int
	// Checkpoint is how many bytes must be logged before the box makes the next checkpoint. 0:
	// DefaultCheckpoint.
	Checkpoint int64
	// Judge decides what the error of an attempt means for the call. It must not block. Nil: the
	// function Judge.
	Judge func(*rpc.Error) Verdict
	// GiveUpAfter is how long the owner of a call's key may keep refusing the call with an error
	// whose verdict is GiveUpLater, such as Unimplemented. The time runs from the first such
	// refusal, and a restart of the sender does not reset it. It should be long enough for a
	// rolling upgrade. 0: DefaultGiveUpAfter.
	GiveUpAfter time.Duration
	// MaxCrashes is how many times a process may die while it executes a call, on any node and with
	// any kind of handler. After one more crash the call becomes a dead letter. 0:
	// DefaultMaxCrashes. Negative: no limit.
	MaxCrashes int
	// Handover is how long a leaving node waits for others to fetch the partitions that it holds.
	// 0: DefaultHandover.
	Handover time.Duration
	// Ephemeral says that the directory does not outlive the process, as in a container without a
	// volume. When the node leaves, calls that are not due yet go to the boxes of other nodes, with
	// their IDs, unless the node owned no keys before. Otherwise they wait for this node's return,
	// as all pending calls do.
	Ephemeral bool
	// Orphans configures what happens to partitions whose holder is gone.
	Orphans Orphans
	// ReadOnly opens the sender's side for inspection, even while a process has it open. The box
	// then changes nothing, accepts no calls, and refuses Start.
	ReadOnly bool
	// RandSeed seeds all randomness in the box: its number, and the jitter of pauses. 0: a seed
	// from the current time and the process ID.
	RandSeed uint64
	// OnAdd is called for each durable call before it is stored, on the goroutine that enqueues it.
	// It may add metadata. Package telemetry has a function for it. Nil: nothing is called.
	OnAdd func(ctx context.Context, call *rpc.DurableCall)
	// Logger receives the box's log messages. It must not use the box. Zero: nothing is logged.
	Logger zerolog.Logger

	fs disk.FS // for the write-ahead log; nil: the operating system's
}

func (c Config) withDefaults() (Config, error) {
	for _, d := range []struct {
		name  string
		value *time.Duration
		or    time.Duration
	}{
		{"Expire", &c.Expire, DefaultExpire},
		{"Retention", &c.Retention, DefaultRetention},
		{"Attempt", &c.Attempt, DefaultAttempt},
		{"BackoffMin", &c.BackoffMin, 50 * time.Millisecond},
		{"BackoffMax", &c.BackoffMax, 5 * time.Second},
		{"Handover", &c.Handover, DefaultHandover},
		{"GiveUpAfter", &c.GiveUpAfter, DefaultGiveUpAfter},
		{"Orphans.ServeAfter", &c.Orphans.ServeAfter, 0},
	} {
		if *d.value < 0 {
			return c, fmt.Errorf("%w: %s is %v; want a positive duration, or 0 for %v", ErrConfig, d.name, *d.value, d.or)
		}
		if *d.value == 0 {
			*d.value = d.or
		}
	}
	if c.BackoffMax < c.BackoffMin {
		return c, fmt.Errorf("%w: BackoffMax %v is below BackoffMin %v", ErrConfig, c.BackoffMax, c.BackoffMin)
	}
	if c.Concurrency < 0 || c.MaxPending < 0 || c.MaxResults < 0 || c.Checkpoint < 0 {
		return c, fmt.Errorf("%w: Concurrency, MaxPending, MaxResults and Checkpoint cannot be negative", ErrConfig)
	}
	if c.Concurrency == 0 {
		c.Concurrency = DefaultConcurrency
	}
	if c.MaxPending == 0 {
		c.MaxPending = DefaultMaxPending
	}
	if c.MaxCrashes == 0 {
		c.MaxCrashes = DefaultMaxCrashes
	}
	if c.MaxResults == 0 {
		c.MaxResults = DefaultMaxResults
	}
	if c.Checkpoint == 0 {
		c.Checkpoint = DefaultCheckpoint
	}
	return c, nil
}
