// Package engine runs workflows, for Go and for the SDKs. A run is a durable entity with a journal, an inbox and one
// timer. Its function runs outside the entity's mailbox, in an execution:
//
//	Start, Signal, Cancel, timer → entity ⇄ execution ⇄ Instance (the function and its steps)
//
// Package machine decides what an execution does. execution.go is its loop, which drives the function (turn.go), the
// steps (attempt.go) and the entity (commit.go). methods.go, inbox.go, children.go and retry.go have the entity's handlers.
//
// # The path of a workflow's run
//
//  1. Start commits the journal's first entry, the id of an execution, and a timer. The execution keeps postponing that;
//     if it fires and a probe fails, another one starts (methods.go).
//  2. The execution (execution.go) passes events to an instance of the function, which reacts to each with commands
//     (turn.go). The instance keeps the tree of branches. For an app, these turns and the steps are ordinary calls
//     (apps/app/workflow.go).
//  3. Package machine turns commands, outcomes, the inbox and the time into entries. One commit stores a result, with the
//     starts and cancellations that follow from it (commit.go). Only then do the next steps run (attempt.go).
//  4. Signals and the outcomes of calls enter the inbox through the mailbox (inbox.go), after any Start that was sent
//     earlier (start.go). Outcomes are unordered messages, so they overtake signals (children.go).
//  5. A cancellation is an entry. From there on, machine/cancel.go withdraws waits and refuses new operations. Running
//     steps, sent calls and children are awaited, except joined ones.
//  6. A run that only waits ends its execution. The next one replays the journal in pages, and pauses the run if a
//     reaction differs (machine/replay.go).
//  7. A retry deletes nothing. It appends one entry, from which machine/rewind.go derives the earlier entries that no
//     longer count.
package engine
