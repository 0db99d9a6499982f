package engine

import (
	"context"
	"errors"

	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
)

// Instance is one invocation of a workflow's function, in Go or in an app. It runs only during Advance, so the order of
// the events determines all that it does. docs/reference/app-connection.md specifies the JSON form of these types.
type Instance interface {
	// Advance passes events to the function, and after each lets it run until it waits. It stops before an event
	// for which the function does not wait. Its calls do not overlap.
	Advance(ctx context.Context, turn *Turn) (*Progress, error)
	// Step runs one attempt of a step that the function waits for. It may outlast ctx, and is called concurrently.
	Step(ctx context.Context, attempt *Attempt) (*Outcome, error)
	// Close frees the instance without resuming its function. It must not block.
	Close()
}

// ErrLost means that an instance is gone, or that its app is not running. The engine replays the journal to a new one.
var ErrLost = errors.New("the app is not running, or has restarted")

// ErrBusy means that an instance has not started a turn or a step, because its process has too much other work. The
// engine tries again, and counts no attempt.
var ErrBusy = errors.New("the app is busy")

// Turn is the input of Instance.Advance.
type Turn struct {
	// Seed and Patches are set in the first turn, whose first event has no Op, and the input as its value.
	Seed    string   `json:"seed,omitempty"`
	Patches []string `json:"patches,omitempty"`
	Events  []Event  `json:"events"`
}

// Event is the end of an operation.
type Event struct {
	Op    wf.Op       `json:"op,omitempty"`
	Value wf.Value    `json:"value,omitempty"`
	Error *wf.Failure `json:"error,omitempty"`
	Time  int64       `json:"time"`
	// Replay means that the journal goes on after this event, so earlier code has already reacted to it.
	Replay bool `json:"replay,omitempty"`
}

// Progress is the result of Instance.Advance.
type Progress struct {
	Consumed int       `json:"consumed"` // events
	Commands []Command `json:"commands"`
	Patches  []string  `json:"patches"` // those that are new
	End      *Outcome  `json:"end"`
}

// Command begins an operation.
type Command struct {
	Op wf.Op `json:"op"`
	// Timeout is the duration of a sleep, of a wait for a signal, or of a step's attempt.
	Timeout  *int64     `json:"timeout_ms"`
	Attempts int        `json:"attempts"`
	Backoff  int64      `json:"backoff_ms"`
	Shield   bool       `json:"shield"` // cancellation does not interrupt it
	Target   *wf.Target `json:"target"`
	Request  wf.Value   `json:"request"`
}

// Outcome is the end of a function, or of a step's attempt.
type Outcome struct {
	Value wf.Value    `json:"value"`
	Error *wf.Failure `json:"error"`
	// Continue means that the function asks for an empty journal, with Value as the input.
	Continue bool `json:"continue"`
	// Invalid is a mistake in the code, such as a value that cannot be encoded. It pauses the run.
	Invalid string `json:"invalid"`
}

// Attempt is the input of Instance.Step.
type Attempt struct {
	Op      wf.Op              `json:"op"`
	ID      string             `json:"id"`      // the same in all attempts
	Attempt int                `json:"attempt"` // from 1
	Trace   map[string]string  `json:"-"`
	Emit    func([]byte) error `json:"-"`
}
