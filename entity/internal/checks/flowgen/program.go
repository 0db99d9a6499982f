// Package flowgen tests workflows with random programs. [Generate] makes the programs and a schedule of signals,
// cancellations and faults. A [World] runs them on a cluster, records their effects, and checks those.
//
// Each language has an interpreter, which serves the workflow [Workflow]: interpreter_test.go for the simulator, and
// entity/tests/testdata/programs for the SDKs. An interpreter checks nothing itself.
//
// A seed fixes the programs and the schedule, but not the order of concurrent events.
package flowgen

import "fmt"

// Workflow is the name of the interpreter, which takes an [Input].
const Workflow = "program"

// The types of nodes. The first five are operations, and may have a Shield.
const (
	// Step takes Millis, or less if it is interrupted and not Stubborn. Its first Failures attempts fail.
	Step = "step"
	// Call passes its id to [Record].
	Call = "call"
	// Sleep waits for Millis.
	Sleep = "sleep"
	// Signal waits for one Signal, up to Millis.
	Signal = "signal"
	// Child runs its Body as a child workflow, which continues as new until it has had Count generations. It is also
	// the root of a program.
	Child = "child"

	// Kept waits for a Signal in a branch, races that branch's result against Millis, and leaves the branch open.
	Kept = "kept"
	// Drain closes the inbox, and takes each remaining Signal.
	Drain = "drain"
	// Sequence runs its Body in order.
	Sequence = "sequence"
	// Catch ignores any error of its Body, even a cancellation.
	Catch = "catch"
	// Loop runs its Body Count times, and appends ".0", ".1" and so on to the keys of the operations.
	Loop = "loop"
	// All is a Loop in branches, with a Concurrency.
	All = "all"
	// Race races the elements of its Body.
	Race = "race"
	// Branch runs Body[0] in a branch, which may have a Shield, and Body[1] beside it. Then says what follows.
	Branch = "branch"
	// Patch is Body[0] in code before Version. Later code runs Body[1] instead if it is patched.
	Patch = "patch"
)

// The values of Node.Then.
const (
	ThenResult = "result"
	ThenCancel = "cancel"
	ThenLeave  = "leave" // the branch stays open until the function around it ends
)

// Node is a statement of a program. Its Type says which fields it uses.
type Node struct {
	Type string `json:"type"`
	// Name is unique in the program.
	Name        string `json:"name"`
	Shield      bool   `json:"shield,omitempty"`
	Millis      int    `json:"ms,omitempty"`
	Timeout     int    `json:"timeout_ms,omitempty"`
	Attempts    int    `json:"attempts,omitempty"`
	Failures    int    `json:"failures,omitempty"`
	Stubborn    bool   `json:"stubborn,omitempty"`
	Signal      string `json:"signal,omitempty"`
	Count       int    `json:"count,omitempty"`
	Concurrency int    `json:"concurrency,omitempty"`
	Then        string `json:"then,omitempty"`
	Version     int    `json:"version,omitempty"`
	Body        []Node `json:"body,omitempty"`
}

// Input starts one generation of a run, which lasts until the run ends or continues as new.
type Input struct {
	// Path is the run's id, or for a child the id of its node.
	Path       string `json:"path"`
	Generation int    `json:"generation"`
	// Program is a Node of the type Child, as JSON.
	Program string `json:"program"`
}

// Prefix identifies the generation. The id of a node is this prefix, its name, and the key of the loops around it.
func (in Input) Prefix() string { return fmt.Sprintf("%s@%d/", in.Path, in.Generation) }

// Attempt is what a step tells the World when it starts, and when it ends.
type Attempt struct {
	// Node is the id that the program gives the step, and StepID the one that the engine gives it.
	Node   string `json:"node"`
	StepID string `json:"step_id"`
	Number int    `json:"number"`
}

// ReportStep names the shielded step with which each generation ends, whatever its outcome.
const ReportStep = "report"

// Report is what the function has seen in one generation.
type Report struct {
	Attempt Attempt `json:"attempt"`
	Run     string  `json:"run"`
	// Signals has the values of those that were returned to the function, by a wait or with the losers of a race.
	Signals []string `json:"signals"`
	// Trace has these lines, in their order:
	//
	//	enter ID     the function has reached a node
	//	cancel ID    all that remains in that node must now be canceled
	//	drained ID   a Drain has found no further signal
	Trace []string `json:"trace"`
}
