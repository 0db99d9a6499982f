package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

// storeTimeout limits one load or commit.
const storeTimeout = time.Minute

type Report struct {
	Summary
	Resumed bool `json:"resumed"` // it has completed an interrupted restore
	// Overwritten counts the entities that a call wrote during the restore. Those writes are lost.
	Overwritten int `json:"overwritten"`
	// Late is the part of the backup's age that exceeds the maximum downtime. Its delays end that much later.
	Late time.Duration `json:"late_ns"`
	// Paused means that the restore has paused all kinds.
	Paused bool `json:"paused,omitempty"`
	// Decisions is nil if the backup has neither blocks nor pauses, because release 0.4 or earlier has written it.
	Decisions *Decisions `json:"decisions,omitempty"`
	// IgnoredFiles names scheduled backups of the continued line whose store times are implausibly late; see MaxNameLead.
	IgnoredFiles []string `json:"ignored_files,omitempty"`
	// Capacity is the room in the store, in bytes. It is 0 if the store does not tell, so that the space was not checked.
	Capacity int64 `json:"capacity_bytes,omitempty"`
}

// marker is the state of sysrecord.RestoreMarker, in JSON.
type marker struct {
	Checksum string `json:"checksum"` // of the backup; empty in a new store that awaits any
	Replace  bool   `json:"replace"`  // a repeat must also empty the store first
}

func parseMarker(state []byte) (m marker) {
	if json.Unmarshal(state, &m) != nil { // Version 0.3 has written it.
		m.Checksum, m.Replace = strings.CutSuffix(string(state), " replace")
	}
	return m
}

var errChanged = fmt.Errorf("%w: it has changed since it was verified", ErrDamaged)

func errIncomplete() error {
	return rpc.Errorf(rpc.FailedPrecondition, "the store holds an incomplete restore; finish it with the same file, or restore another with --force")
}

// restorer copies items into a store. Restoring a batch is idempotent, so it can
// repeat any part of an earlier restore.
//
// Invariant: it writes records only while the marker (see sysrecord.RestoreMarker) holds the
// backup's checksum and has this restorer's version. The marker keeps nodes from using the store.
// A later restore rewrites it, which stops this one.
type restorer struct {
	Options
	store       store.Store
	version     store.Version
	report      Report
	awaited     bool          // the store had a marker: it was created for a restore, or one was interrupted
	shift       time.Duration // from the store time of the backup to that of the store
	announces   bool          // it must call announceClock
	maxDowntime time.Duration // how much of the backup's age may count toward its delays
	// afterBackups is the store time that the restore must reach, so that new backups sort after those of any abandoned history.
	afterBackups time.Time
	members      rpc.Caller // lists those backups, for Options.Continue
	registers    Registers  // nil: blocks are not restored
	decisions    decisionRecords

	batch   []store.Item // all of one type
	size    int          // of batch, in bytes
	encoded []byte       // the buffer in which add measures an item
}

// Restore copies the backup in r to s. want is the result of an earlier Read of the same backup. s
// must be empty, or hold an incomplete restore of this backup; otherwise Restore fails with
// FailedPrecondition, unless replace is set. After any other failure, nodes may reject calls until a Restore succeeds.
//
// Entities get new, greater versions. Messages get a new Created, and their Attempts become 0.
// Expired results and replies are skipped. At most storeclient.DefaultMaxDowntime of the backup's age counts as passed.
func Restore(ctx context.Context, s store.Store, r io.Reader, want Summary, replace bool) (Report, error) {
	re := &restorer{store: s, Options: Options{Replace: replace, Foreign: true}, maxDowntime: storeclient.DefaultMaxDowntime}
	return re.run(ctx, r, want)
}

func (re *restorer) run(ctx context.Context, r io.Reader, want Summary) (Report, error) {
	re.report.Summary = want
	if err := re.check(ctx); err != nil || re.DryRun {
		return re.report, err
	}
	if re.Continue {
		if err := re.followLine(ctx); err != nil {
			return Report{}, err
		}
	}
	// The store stays untouched until the backup's first item of data has arrived, or the whole of an empty backup.
	start := sync.OnceValue(func() error { return re.start(ctx) })
	got, err := read(r, func(item store.Item, soFar *Summary) error {
		if soFar.Store != want.Store || soFar.ClusterVersion != want.ClusterVersion { // The checks have relied on these.
			return errChanged
		}
		if !isData(&item) {
			return re.decisions.add(item)
		}
		if err := start(); err != nil {
			return err
		}
		return re.add(ctx, re.shifted(item))
	})
	if err == nil && got != want {
		err = errChanged
	}
	if err == nil {
		err = start()
	}
	if err == nil {
		err = re.flush(ctx)
	}
	if err == nil {
		err = re.recordAncestry(ctx)
	}
	if err == nil {
		err = re.restoreDecisions(ctx)
	}
	if err == nil && re.announces {
		err = re.announceClock(ctx)
	}
	if err != nil {
		return Report{}, err
	}
	pause.Sleep(ctx, expiryMargin) // until the skipped results have expired
	if err := re.setMarker(ctx, store.Delete); err != nil {
		return Report{}, fmt.Errorf("the last commit has failed (if a repeat finds the store not empty, the restore is complete): %w", err)
	}
	return re.report, nil
}

// start makes the first changes to the store. With Replace, it deletes all data.
func (re *restorer) start(ctx context.Context) error {
	if err := re.raiseVersion(ctx); err != nil {
		return err
	}
	if err := re.begin(ctx); err != nil {
		return err
	}
	if err := re.pauseAll(ctx); err != nil {
		return err
	}
	return re.prepare(ctx)
}

// begin writes the marker, and waits until the nodes have seen it.
func (re *restorer) begin(ctx context.Context) error {
	values, err := re.load(ctx, nil)
	if err != nil {
		return err
	}
	// The store rejects a transaction with an expired store.Result. Attach one as a deadline, so that a
	// delayed commit cannot recreate the marker after a later restore has completed.
	now := values[0].Now
	deadline := store.Result{Call: fmt.Sprint(re.version, now.UnixMicro()), Expires: now.Add(storeclient.RestoreGrace)}
	if err := re.setMarker(ctx, store.Put, deadline); err != nil {
		return err
	}
	if !pause.Sleep(ctx, storeclient.RestoreGrace) {
		err = ctx.Err()
	} else {
		err = re.requireEmpty(ctx) // a call may have preceded the marker
	}
	if err != nil && !re.awaited { // nothing is restored yet, so the store can serve again
		_ = re.setMarker(context.WithoutCancel(ctx), store.Delete)
	}
	return err
}

func (re *restorer) requireEmpty(ctx context.Context) error {
	if re.awaited || re.Replace {
		return nil
	}
	return re.store.Export(ctx, store.ExportQuery{}, func(item store.Item) error {
		if !isData(&item) {
			return nil
		}
		return rpc.Errorf(rpc.FailedPrecondition, "the store is not empty: it has a record of %s %.64q; to discard all that it holds, restore with --force", item.Entity.Kind, item.Entity.Key)
	})
}

func (re *restorer) setMarker(ctx context.Context, op store.Op, results ...store.Result) error {
	state, _ := json.Marshal(marker{Checksum: re.report.Checksum, Replace: re.Replace}) // It cannot fail.
	change := store.Change{Entity: sysrecord.RestoreMarker.ID, Version: re.version, Op: op, State: state, Results: results}
	outcomes, err := re.commit(ctx, []store.Txn{{Changes: []store.Change{change}}})
	if err != nil {
		return err
	}
	re.version = outcomes[0].Version
	if outcomes[0].Err != nil {
		return rpc.Errorf(rpc.Unavailable, "another restore has started, or the store is too slow")
	}
	return nil
}

// load returns the values of reads, and then the marker. It fails if another restore has taken over.
func (re *restorer) load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	values, err := re.store.Load(ctx, append(reads, sysrecord.RestoreMarker.Read()))
	if err == nil && re.version != 0 && values[len(reads)].Record.Version != re.version {
		err = rpc.Errorf(rpc.FailedPrecondition, "another restore has started on this store")
	}
	return values, err
}

// commit fails if a transaction fails for another reason than a conflict.
func (re *restorer) commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	outcomes, err := re.store.Commit(ctx, txns)
	for i := range outcomes {
		// The store frees the space of the deleted data in the background.
		for re.Replace && errors.Is(outcomes[i].Err, store.ErrFull) && pause.Sleep(ctx, time.Second/4) {
			again, err := re.store.Commit(ctx, txns[i:i+1])
			if err != nil {
				return nil, err
			}
			outcomes[i] = again[0]
		}
	}
	for _, o := range outcomes {
		if !errors.Is(o.Err, store.ErrConflict) {
			err = cmp.Or(err, o.Err)
		}
	}
	return outcomes, err
}
