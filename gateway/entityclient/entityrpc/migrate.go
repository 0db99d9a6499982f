package entityrpc

import (
	"fmt"
	"time"
)

// Target is the part of a kind's declaration that a migration applies to the existing entities.
type Target struct {
	Schema uint32        `json:"schema"`              // 0 if the app has not declared it
	Expire time.Duration `json:"expire_ns,omitempty"` // 0: never
}

// String returns a text such as "schema 2 and expire 24h0m0s".
func (t Target) String() string {
	if t.Expire == 0 {
		return fmt.Sprintf("schema %d and no expire", t.Schema)
	}
	return fmt.Sprintf("schema %d and expire %v", t.Schema, t.Expire)
}

// Converts reports whether a state of this schema is older than the target's. Schema 0 is never older: it marks an
// app's entity that has no state of its own yet.
func (t Target) Converts(schema uint32) bool { return schema != 0 && schema < t.Schema }

// IsCurrent reports whether a state of this schema is neither older nor newer than the target's, as far as is known.
func (t Target) IsCurrent(schema uint32) bool {
	return schema == t.Schema || schema == 0 || t.Schema == 0
}

// MigrationHeld is the rpc.Error.Detail of a call that would give an entity a schema which a rollout forbids. It is
// {"reason": "MigrationHeld"} in MessagePack.
const MigrationHeld = "\x81\xa6reason\xadMigrationHeld"

// Outstanding counts the entities that a migration would change. One entity may be in both counts.
type Outstanding struct {
	Schema int64 `json:"schema"` // their states have an older schema
	Expire int64 `json:"expire"` // they were last written with a longer expire, or with none
}

// CountRequest is the request of Count.
type CountRequest struct {
	// Sample lets it read only PageSize of the durable entities that are up to date.
	Sample bool `json:"sample,omitempty"`
}

// Counts is the reply of Count. It is not a snapshot.
type Counts struct {
	Target      Target        `json:"target"`  // as the serving node declares it
	Schemas     []SchemaCount `json:"schemas"` // sorted by schema
	Outstanding Outstanding   `json:"outstanding"`
	// Statuses counts the runs of a workflow.
	Statuses map[string]int64 `json:"statuses,omitempty"`
	// Partial means that the call's timeout was too short to count all entities, so the numbers are lower bounds.
	Partial bool `json:"partial,omitempty"`
	// Sampled means that Schemas covers only the first PageSize entities.
	Sampled bool `json:"sampled,omitempty"`
}

// SchemaCount is the number of entities whose states have one schema.
type SchemaCount struct {
	Schema   uint32 `json:"schema"`
	Entities int64  `json:"entities"`
}

// MigrateAction is what a call of Migrate does.
type MigrateAction string

// The actions. Each replies with a Migration.
const (
	// MigrateStart starts a migration, unless one is running. It fails with FailedPrecondition while the members
	// declare different targets, or a rollout forbids it.
	MigrateStart MigrateAction = "start"
	// MigrateStatus returns the latest migration.
	MigrateStatus MigrateAction = "status"
	// MigrateCancel stops the running migration, if there is one.
	MigrateCancel MigrateAction = "cancel"
	// MigratePreview reports what a migration would do to the entities from MigrateRequest.From on, and writes
	// nothing. It works for about a second. Call it again from the reply's Next, until that is Completed. For a durable
	// kind it runs only the code of the serving node, so rpc.Peer can select a version that owns no keys yet.
	MigratePreview MigrateAction = "preview"
)

// MigrateRequest is the request of Migrate.
type MigrateRequest struct {
	Action MigrateAction `json:"action"`
	From   string        `json:"from,omitempty"` // for MigratePreview
	// Target, if set, is what the operator has agreed to. MigrateStart fails if a deploy has changed it since.
	Target *Target `json:"target,omitempty"`
	// Rate, if set, makes MigrateStart change Migration.Rate, also of one that is running.
	Rate *int `json:"rate,omitempty"`
}

// JobStatus says whether a migration has ended, and how.
type JobStatus string

// The statuses.
const (
	// NoJob means that none was started, or that it was lost: to a restore, or with the node that ran that of an
	// in-memory kind.
	NoJob     JobStatus = "none"
	Running   JobStatus = "running"
	Completed JobStatus = "completed" // it has visited all entities; see Progress.Failed
	Stopped   JobStatus = "stopped"   // see Migration.Reason
)

// Migration is a job that applies a target to all entities of a kind.
type Migration struct {
	Status  JobStatus `json:"status"`
	Target  Target    `json:"target"`
	Started time.Time `json:"started,omitzero"` // in wall time
	Node    string    `json:"node,omitempty"`   // that has last worked on it
	Reason  string    `json:"reason,omitempty"` // why it has stopped
	Next    string    `json:"next,omitempty"`   // the lowest key that it has yet to visit
	Total   int64     `json:"total,omitempty"`  // entities when it began; 0 until they are counted, and in a preview
	// Rate is in entities per second. With 0, it runs at full speed, and yields to calls.
	Rate int `json:"rate,omitempty"`
	// Remaining is an estimate, while it runs; 0 if there is none.
	Remaining time.Duration `json:"remaining_ns,omitempty"`
	Progress
}

// The lengths at which the lists of a Progress end.
const (
	MaxFailures = 100
	MaxSamples  = 3
)

// Progress counts what a job has done. After a crash of its node, a stop or a failure of the store, it may lack the last second's changes.
type Progress struct {
	Visited   int64     `json:"visited"`
	Converted int64     `json:"converted"` // their states got the target's schema
	Expiring  int64     `json:"expiring"`  // they got the target's expire; lacks those whose visits were repeated
	Overdue   int64     `json:"overdue"`   // those of Expiring that were idle for longer, and so are deleted at once
	Failed    int64     `json:"failed"`    // they are unchanged, unless a commit has had an unknown outcome
	Failures  []Failure `json:"failures,omitempty"`
	Samples   []Sample  `json:"samples,omitempty"` // only in a preview
}

// Add adds the progress of further entities.
func (p *Progress) Add(more Progress) {
	p.Visited += more.Visited
	p.Converted += more.Converted
	p.Expiring += more.Expiring
	p.Overdue += more.Overdue
	p.Failed += more.Failed
	p.Failures = appendUpTo(MaxFailures, p.Failures, more.Failures)
	p.Samples = appendUpTo(MaxSamples, p.Samples, more.Samples)
}

func appendUpTo[T any](limit int, list, more []T) []T {
	room := max(limit-len(list), 0)
	return append(list, more[:min(len(more), room)]...)
}

// Failure is an entity that a job could not change.
type Failure struct {
	Key   string `json:"key"`
	Error string `json:"error"`
}

// MaxSampleBytes limits the two states of a Sample together. Larger ones are not sampled.
const MaxSampleBytes = 64 << 10

// Sample is a state before and after its conversion.
type Sample struct {
	Key    string `json:"key"`
	Schema uint32 `json:"schema"` // of Before
	Before Value  `json:"before"`
	After  Value  `json:"after"`
}

// VisitRequest is the request of Visit, with which a job brings one entity up to date.
type VisitRequest struct {
	// Target and Indexes are what the job expects the serving node to declare.
	Target  Target  `json:"target"`
	Indexes []Index `json:"indexes,omitempty"`
	// Migrate applies the target. Without it, the visit only adds index entries.
	Migrate bool `json:"migrate,omitempty"`
	DryRun  bool `json:"dry_run,omitempty"`
}

// Visited is the reply of Visit.
type Visited struct {
	Progress
	// Refusal, if not empty, says why the node does this for no entity.
	Refusal string `json:"refusal,omitempty"`
	// Busy means that the node has had other calls since its previous visit.
	Busy bool `json:"busy,omitempty"`
	// Bytes is the size of the state before the visit.
	Bytes int `json:"bytes,omitempty"`
}
