// Package singleton chooses the one member that runs a job, and moves the job on when it keeps failing there. It is no lock:
// while members disagree, several may run the job, which must tolerate that.
package singleton

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
)

const (
	// registerKind is that of the jobs' registers. Each names the member that has last given its job up.
	registerKind = "singleton"
	// A member gives up a job after maxFailures consecutive failures that span at least maxFailing.
	maxFailures = 3
	maxFailing  = 30 * time.Second
)

// Registers is the part of extension.Registers that a Job uses.
type Registers interface {
	Get(kind, key string) (value string, known bool)
	Set(ctx context.Context, kind, key, value string) error
}

// Node is the member that asks.
type Node interface {
	Name() string
	Logger() zerolog.Logger
	Members() *member.Snapshot
	TableOf(service string) *router.Table
}

// Job is one node's view of a job. Set all exported fields before its first use. It is safe for concurrent use.
//
// Invariant: members that agree on the table, the register and Eligible agree on the assignee. There is one as long as any
// member is eligible, even if the job fails on all of them.
type Job struct {
	Node      Node
	Registers Registers
	// Service and Key name the job. The owners of that key take turns, followed by the other members.
	Service string
	Key     string
	// Eligible reports whether a member can run the job. It is asked in the order of the turns, until one can.
	Eligible func(member.Info) bool

	mu           sync.Mutex
	failures     int
	failingSince time.Time
}

func (j *Job) name() string { return j.Service + "/" + j.Key }

// Assignee returns the member that is to run the job now, or "" if none can.
func (j *Job) Assignee() string {
	table := j.Node.TableOf(j.Service)
	members := j.Node.Members()
	turns := table.Owners(table.Partition(j.Key), table.Len(), nil)
	turns = append(turns, slices.DeleteFunc(members.Names(), table.Has)...)
	resigned, _ := j.Registers.Get(registerKind, j.name())
	next := slices.Index(turns, resigned) + 1
	for _, name := range slices.Concat(turns[next:], turns[:next]) {
		if m, ok := members.Find(name); ok && j.Eligible(m) {
			return name
		}
	}
	return ""
}

// Assigned reports whether this node is the assignee. If not, the failures of its last turn are forgotten.
func (j *Job) Assigned() bool {
	if j.Assignee() == j.Node.Name() {
		return true
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.failures = 0
	return false
}

// Report takes the outcome of one round of the job on this node. If those keep failing, the turn passes to the next member.
func (j *Job) Report(ctx context.Context, err error) {
	if ctx.Err() != nil || !j.keepsFailing(err) {
		return
	}
	self := j.Node.Name()
	if resigned, _ := j.Registers.Get(registerKind, j.name()); resigned == self { // No other member is eligible.
		return
	}
	if j.Registers.Set(ctx, registerKind, j.name(), self) == nil { // Otherwise further failures try again.
		log := j.Node.Logger()
		log.Warn().Err(err).Str("job", j.name()).Msg("a job keeps failing on this node; the next eligible member takes it over")
	}
}

func (j *Job) keepsFailing(err error) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failures == 0 {
		j.failingSince = time.Now()
	}
	j.failures++
	tooLong := err != nil && j.failures >= maxFailures && time.Since(j.failingSince) >= maxFailing
	if err == nil || tooLong {
		j.failures = 0
	}
	return tooLong
}
