// Package runtime is the kernel of the entity layer. It runs a call as a transaction, and knows no feature: those take part
// through Hooks and system methods. Every call takes the same path, whatever serves and stores its kind:
//
//	call → mailbox → handler(state, request) → effects → backend.Commit → reply
//	                 (package entity or app)             (memory or durable)
//
// machine.go decides a call's steps, testdata/calls.txt has its transcripts, and call.go performs the steps. A handler gets
// a Run, which holds the encoded state and collects the effects.
//
// # The path of a call to a durable entity
//
// It is a keyed call with an id, which the caller assigns and keeps across its retries, and the server checks.
//
//  1. call.go looks up the stored outcome if the call may be a duplicate. The call then waits in its mailbox.
//  2. backend.Entity.Begin returns the state that the previous run has left, or loads it.
//  3. Method.Handle decodes the state, runs the application's handler, and encodes the state. The Run has all effects.
//  4. Commit appends them to the entity's pipeline, and the next call starts on the uncommitted state. Package storeclient
//     batches the oldest transaction of each entity. The store checks the version and the ids.
//  5. On success the call replies. After a conflict or an unknown outcome, all uncommitted calls return to the mailbox. Each
//     replies with its stored outcome, runs again, is redirected or fails.
//
// An in-memory call has no id, and its Commit is immediate. A query skips the mailbox, and runs on backend.Backend.Read. A run
// reads rows through its own writes, those of the pipeline, the cache and the store.
//
// A handler's own calls and messages find its Run in their context, as a callid.Parent. The calls wait for the entity's
// earlier commits. They name the transaction's entities, which refuse them (isolation.go). A handler that returns before its
// operations fails (pending.go).
//
// # The path of a transaction
//
// A method with participants has the same machine, but takes its turn from package loan instead of one mailbox.
//
//  1. participants.go reads the keys. loan/queue.go starts a batch, or adds the call to the successor of a batch that has
//     one of its entities.
//  2. loan/machine.go orders the requests. Each lender takes its entities' turns, awaits their commits, and hands out its
//     cached records.
//  3. The handlers run one after another on a durable.Workspace. Each transaction stages the runs of its participants in a
//     durable.Draft.
//  4. One store transaction commits all drafts, and checks every entity that was read. The lenders get the new records and
//     events, and then the calls reply.
//
// # What stays in the kernel
//
// A commit writes messages, timers and events together with the state, and both backends and the loans handle them. So their
// forms are in the kernel (packages message, schedule and feed), and only their delivery is a feature. Expiry and a rollout's
// limit on schemas are rules about every write (expiry.go, rollout.go and package marks). A hook for any of these would only
// hide the dependency.
package runtime
