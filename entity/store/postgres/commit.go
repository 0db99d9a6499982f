package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// maxBytes limits the payload of a round of Commit and of a Claim. PostgreSQL's limit is 1 GiB.
const maxBytes = 64 << 20

// The verdicts of commit_batch, as in routines/constants.sql. Any other is a conflict.
const (
	verdictApplied = 0
	verdictBusy    = 2
)

// Commit implements store.Store. It usually takes one round trip, unless txns exceeds 64 MiB, or one of its
// transactions writes an entity or message that another one uses.
func (s *Store) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	outcomes := make([]store.Outcome, len(txns))
	for i := range txns {
		outcomes[i].Err = txns[i].Validate()
	}

	var now time.Time
	for _, round := range splitRounds(txns, outcomes) {
		var err error
		now, err = s.commitRound(ctx, txns, round, outcomes)
		if err != nil {
			return nil, err
		}
	}

	// The invalid transactions were in no round.
	for i := range outcomes {
		if outcomes[i].Now.IsZero() {
			outcomes[i].Now = now
		}
	}
	return outcomes, nil
}

type resourceType uint8

const (
	stateResource   resourceType = iota // an entity's state and results
	timersResource                      // the timers of an entity
	messageResource                     // one message
)

// resource is what a transaction reads or writes.
type resource struct {
	typ resourceType
	// entity is set for stateResource and timersResource.
	entity store.EntityID
	// message is the id of a messageResource.
	message string
}

// access is how a transaction uses a resource.
type access uint8

const (
	readAccess access = iota
	writeAccess
)

// resources calls use for each resource of t. Adding a timer counts as a read, because it commutes
// with adding others.
func resources(t *store.Txn, use func(resource, access)) {
	for i := range t.Changes {
		c := &t.Changes[i]
		state := resource{typ: stateResource, entity: c.Entity}
		if onlyChecks(c) {
			use(state, readAccess)
		} else {
			use(state, writeAccess)
		}
		if c.Op == store.Delete {
			use(resource{typ: timersResource, entity: c.Entity}, writeAccess)
		}
	}
	for i := range t.Updates {
		use(resource{typ: messageResource, message: t.Updates[i].ID}, writeAccess)
	}
	for _, id := range t.Remove {
		use(resource{typ: messageResource, message: id.ID}, writeAccess)
	}
	for i := range t.Send {
		m := &t.Send[i]
		use(resource{typ: messageResource, message: m.ID}, writeAccess)
		if m.Timer != "" {
			use(resource{typ: timersResource, entity: m.Target}, readAccess)
		}
	}
}

// splitRounds groups the indexes of the valid transactions into at least one round. If two use a
// resource and either writes it, the later one is in a later round. The server can therefore check
// all preconditions of a round before it applies any of it.
func splitRounds(txns []store.Txn, outcomes []store.Outcome) [][]int {
	// firstFree has the earliest round for the next use of each resource, indexed by its access.
	firstFree := make(map[resource][2]int, len(txns))
	rounds := [][]int{nil}
	sizes := []int{0}
	for i := range txns {
		if outcomes[i].Err != nil {
			continue
		}

		round := 0
		resources(&txns[i], func(r resource, how access) {
			round = max(round, firstFree[r][how])
		})
		size := txns[i].Size()
		for round < len(rounds) && sizes[round]+size > maxBytes {
			round++
		}

		if round == len(rounds) {
			rounds = append(rounds, nil)
			sizes = append(sizes, 0)
		}
		rounds[round] = append(rounds[round], i)
		sizes[round] += size

		// A write must follow every use, and a read only the writes.
		resources(&txns[i], func(r resource, how access) {
			free := firstFree[r]
			free[writeAccess] = max(free[writeAccess], round+1)
			if how == writeAccess {
				free[readAccess] = round + 1
			}
			firstFree[r] = free
		})
	}
	return rounds
}

// commitRound commits the transactions whose indexes are in round, sets their outcomes, and returns store time.
func (s *Store) commitRound(
	ctx context.Context, txns []store.Txn, round []int, outcomes []store.Outcome,
) (time.Time, error) {
	at, err := s.commitPuts(ctx, txns, round, outcomes)
	if err != nil || !at.IsZero() {
		return at, err
	}

	b := batch{payload: []byte{}} // A nil payload would be NULL.
	for _, i := range round {
		b.add(&txns[i])
	}

	// These are the OUT parameters of commit_batch.
	var (
		wal      []byte
		now      micros
		version  uint64
		verdicts []int32
		skipped  []int32
	)
	read := scanRow(&wal, &now, &version, &verdicts, &skipped)
	if err := s.call(ctx, "CALL", "commit_batch", b.args(s.failover.hasPositions()), read); err != nil {
		return time.Time{}, err
	}
	s.failover.acknowledge(wal)
	if len(verdicts) != len(round) {
		return time.Time{}, fmt.Errorf("postgres: %d outcomes for %d transactions", len(verdicts), len(round))
	}

	for n, i := range round {
		outcome := &outcomes[i]
		outcome.Now = time.Time(now)
		switch {
		case verdicts[n] == verdictApplied:
			outcome.Version = versionAfter(&txns[i], store.Version(version))
		case verdicts[n] == verdictBusy && !b.wait:
			outcome.Err = store.ErrBusy
		default:
			// After a wait, an entity can be busy only if it did not exist then, which is a conflict too.
			outcome.Err = store.ErrConflict
		}
	}
	for _, number := range skipped {
		n := int(number) - 1 // The server counts from 1.
		if 0 <= n && n < len(round) {
			outcomes[round[n]].Skipped++
		}
	}
	return time.Time(now), nil
}

// versionAfter returns the Outcome.Version of a transaction that was applied in a batch with this new version.
func versionAfter(t *store.Txn, newVersion store.Version) store.Version {
	if least := minVersion(t); least != 0 {
		return max(newVersion, least)
	}
	if len(t.Changes) == 0 || t.Changes[0].Op == store.Delete {
		return 0
	}
	return t.Changes[0].Version
}
