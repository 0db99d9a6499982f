// Package autobackup backs up the store on a schedule.
//
// Every node with a schedule polls one record in the store. When a backup is due, the assignee of a singleton.Job
// takes it. Nothing excludes a second uploader: names are unique, and pruning is safe beside another.
package autobackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"filippo.io/age"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/internal/cmd/archive"
	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
	"github.com/meshnode/meshnode/entity/internal/storage/agreement"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/duration"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/singleton"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

const (
	uploaderKey      = "mesh/backup"
	pollInterval     = 2 * time.Second
	checkInterval    = 30 * time.Second // between checks that the last backup still exists
	peerTimeout      = 2 * time.Second
	retryInterval    = 10 * time.Second // doubles with each failure
	maxRetryInterval = 5 * time.Minute
)

// Schedule says when backups are due. Invariant: periodic is text in the form of schedule.Next, and has ticks.
type Schedule struct{ text, periodic string }

// ParseSchedule parses an interval, or a cron expression in UTC.
func ParseSchedule(text string) (Schedule, error) {
	if cron, err := schedule.CheckedCron(text, ""); err == nil {
		return Schedule{text: text, periodic: cron.Periodic}, nil
	}
	interval, err := duration.Parse(text)
	if err != nil || interval < pollInterval {
		return Schedule{}, fmt.Errorf("want an interval of at least %v such as 1h, or a cron expression such as '0 3 * * *'", pollInterval)
	}
	every, err := schedule.Every(interval)
	if err != nil {
		return Schedule{}, err
	}
	return Schedule{text: "every " + text, periodic: every.Periodic}, nil
}

// Config holds the settings of a schedule. Keep is at least 1.
type Config struct {
	Folder     archive.Folder
	Schedule   Schedule
	Keep       int
	Recipients []age.Recipient
}

// recipients lists the public keys in a canonical form, which is never empty.
func (c *Config) recipients() string {
	var keys []string
	for _, r := range c.Recipients {
		keys = append(keys, fmt.Sprint(r))
	}
	slices.Sort(keys)
	return fmt.Sprint(keys)
}

// Registers are those of the node.
type Registers interface {
	singleton.Registers
	backup.Registers
}

// job is a singleton.Job.
type job interface {
	Assigned() bool
	Report(context.Context, error)
}

// scheduler takes one node's backups.
//
// Invariant: it prunes only the predecessors of a verified backup, and only if it finds neither a restore in progress
// nor a backup from a copy of the store.
type scheduler struct {
	cfg       Config
	store     store.Store
	files     ownFiles
	name      string
	log       zerolog.Logger
	job       job
	registers Registers
	latest    atomic.Pointer[state] // never nil, and immutable

	// unsaved is an outcome that the store has not accepted yet. Without it, a full store would be backed up
	// continuously, and the copies would displace all older backups.
	unsaved *state
	backoff time.Duration
	retryAt time.Time
	checkAt time.Time
}

// Start backs up s until stop is called. n must not have started.
func Start(ctx context.Context, n *node.Node, s store.Store, registry *metrics.Registry, registers Registers, cfg Config) (stop func()) {
	sch := &scheduler{cfg: cfg, store: s, files: ownFiles{store: s}, registers: registers, name: n.Name(), log: n.Logger()}
	now := instant{Wall: time.Now()}
	sch.latest.Store(&state{record: record{Began: now}, now: now, read: now.Wall})
	registry.Add(sch.collect)
	adminrpc.StoreBackups.Handle(n, func(ctx context.Context, _ *struct{}) (*admin.BackupStatus, error) {
		st, err := load(ctx, s)
		if err != nil {
			return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
		}
		return st.status(&cfg), nil
	})
	backup.FindLineEnd.Handle(n, sch.findLineEnd)
	ctx, cancel := context.WithCancel(ctx)
	eligible := func(m member.Info) bool { return canUpload(ctx, n, m) }
	sch.job = &singleton.Job{Node: n, Registers: registers, Service: "mesh", Key: uploaderKey, Eligible: eligible}
	var wg sync.WaitGroup
	wg.Go(func() {
		for pause.Sleep(ctx, sch.nextPoll()) {
			sch.poll(ctx)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// findLineEnd serves backup.FindLineEnd.
func (s *scheduler) findLineEnd(ctx context.Context, query *backup.LineQuery) (*backup.LineEnd, error) {
	entries, err := archive.List(ctx, s.cfg.Folder)
	if err != nil {
		s.log.Warn().Err(err).Msg("cannot list the backups for a restore; new backups may sort before those of an abandoned history")
	}
	end := new(backup.LineEnd)
	if entries, end.Ignored = s.selectLine(entries, *query); len(entries) > 0 {
		end.StoreTime = entries[len(entries)-1].StoreTime
	}
	return end, err
}

// selectLine returns the entries of a line up to the query's limit. It logs and returns the names of the first few entries
// beyond that limit. all must be in the order of archive.List.
func (s *scheduler) selectLine(all []archive.Entry, query backup.LineQuery) (entries []archive.Entry, ignored []string) {
	const maxIgnored = 10
	for _, e := range all {
		switch {
		case e.Store != query.Line:
		case e.StoreTime <= query.Limit:
			entries = append(entries, e)
		case len(ignored) < maxIgnored:
			ignored = append(ignored, e.Name)
		}
	}
	if len(ignored) > 0 {
		s.log.Warn().Strs("files", ignored).Msg("ignoring backups whose names are over a day ahead of store time; move them away")
	}
	return entries, ignored
}

// canUpload reports whether a member can use the store, and has a schedule.
func canUpload(ctx context.Context, n *node.Node, m member.Info) bool {
	if usable := agreement.Of(m).Usable; !usable || m.Name == n.Name() {
		return usable
	}
	_, err := adminrpc.StoreBackups.Call(ctx, n, nil, rpc.Peer(m.Name), rpc.Timeout(peerTimeout))
	return err == nil
}

func (s *scheduler) collect(out *metrics.Sink) {
	status := s.latest.Load().status(&s.cfg)
	out.Family("meshnode_backup_age_seconds", "Time since the last verified scheduled backup began, on any node. Without one, time since the store first needed one.")
	out.Gauge(status.Age)
	out.Family("meshnode_backup_max_age_seconds", "The age at which the last backup is overdue, because a second tick of --backup-schedule has passed.")
	out.Gauge(status.MaxAge)
}

// nextPoll returns the delay until the next poll, which is shorter if a backup becomes due meanwhile.
func (s *scheduler) nextPoll() time.Duration {
	if wait := s.latest.Load().untilTick(&s.cfg); wait > 0 {
		return min(wait, pollInterval)
	}
	return pollInterval
}

// poll takes a backup if one is due, and if this node is the uploader.
func (s *scheduler) poll(ctx context.Context) {
	s.flush(ctx)
	st, err := load(ctx, s.store)
	if err != nil || st.restoring {
		return // the store's status says why, and the age keeps growing
	}
	if s.unsaved != nil && s.unsaved.version == st.version {
		st.record = s.unsaved.record
	}
	s.latest.Store(st)
	if !st.isDue(&s.cfg) {
		s.checkLast(ctx, st)
		return
	}
	if time.Now().Before(s.retryAt) || !s.job.Assigned() {
		return
	}
	next := *st
	// The first poll only creates the record, so that the age grows even if each attempt crashes its node.
	if hasRecord := st.version != 0 || s.unsaved != nil; hasRecord {
		s.attempt(ctx, &next)
	}
	s.publish(ctx, &next)
}

// checkLast forgets the last backup if the destination lacks it, which makes the next one due. An outage of the
// destination is only reported, because each extra backup displaces an older one.
func (s *scheduler) checkLast(ctx context.Context, st *state) {
	if time.Now().Before(s.checkAt) || !s.job.Assigned() {
		return
	}
	s.checkAt = time.Now().Add(checkInterval)
	entries, err := archive.List(ctx, s.cfg.Folder)
	next := *st
	switch {
	case ctx.Err() != nil:
		return
	case slices.ContainsFunc(entries, func(e archive.Entry) bool { return e.Name == st.Last }):
		next.ListError = ""
	case err != nil && !errors.Is(err, fs.ErrNotExist) && st.To == s.cfg.Folder.Path(""):
		next.ListError = s.errorText(err)
	default:
		s.log.Warn().Str("file", st.Last).Msg("the last backup is not at the destination; taking another")
		next.record = record{Began: st.Began, Error: s.errorText(fmt.Errorf("%s is missing", s.cfg.Folder.Path(st.Last)))}
	}
	if next.record != st.record {
		s.publish(ctx, &next)
	}
}

func (s *scheduler) errorText(err error) string {
	return fmt.Sprintf("%s: %.1000s", s.name, err.Error())
}

// publish makes st this node's latest state, and saves it for the others.
func (s *scheduler) publish(ctx context.Context, st *state) {
	s.latest.Store(st)
	s.unsaved = st
	s.flush(ctx)
}

func (s *scheduler) flush(ctx context.Context) {
	if s.unsaved == nil || ctx.Err() != nil {
		return
	}
	if err := s.unsaved.save(ctx, s.store); err == nil || errors.Is(err, store.ErrConflict) {
		s.unsaved = nil
	}
}

// attempt backs up and prunes, and notes the outcome in st.
func (s *scheduler) attempt(ctx context.Context, st *state) {
	st.Error = ""
	err := s.backUp(ctx, st)
	st.Full = errors.Is(err, disk.ErrFull)
	if err == nil || ctx.Err() != nil {
		s.backoff = 0
		s.job.Report(ctx, nil)
		return
	}
	s.log.Error().Err(err).Msg("scheduled backup failed")
	st.Error = s.errorText(err)
	if errors.Is(err, errSharedLocation) && !st.Full {
		return // the backup itself has succeeded, so the schedule holds
	}
	s.backoff = backoff.Next(s.backoff, retryInterval, maxRetryInterval)
	s.retryAt = time.Now().Add(s.backoff)
	s.job.Report(ctx, err)
}

func (s *scheduler) backUp(ctx context.Context, st *state) error {
	// A wrong destination fails here, before it costs a snapshot.
	existing, err := archive.List(ctx, s.cfg.Folder)
	if err != nil {
		return err
	}
	if st.Last == "" {
		// A new store may await a restore from this very folder.
		if hasData, err := backup.HasData(ctx, s.store); err != nil {
			return err
		} else if !hasData {
			st.Began = st.now
			s.retryAt = time.Now().Add(retryInterval)
			return nil
		}
	}
	_ = s.prune(ctx, st, false) // Keep may have been lowered to make room. The next call reports an error.
	name, err := s.newName(ctx, st)
	if err != nil {
		return err
	}
	if err := s.files.announce(ctx, name, existing); err != nil {
		return err
	}
	s.log.Info().Str("file", name).Msg("scheduled backup started")
	size, err := archive.Save(ctx, s.cfg.Folder, name, s.cfg.Recipients, func(ctx context.Context, w io.Writer) error {
		return backup.Write(ctx, backup.WithBlocks(s.store, s.registers), w)
	})
	if errors.Is(err, disk.ErrFull) {
		return errors.Join(fmt.Errorf("%w; grow the destination, or lower --backup-keep", err), s.prune(ctx, st, true))
	}
	if errors.Is(err, archive.ErrUnverified) {
		return errors.Join(err, archive.Delete(ctx, s.cfg.Folder, name))
	}
	if err != nil {
		return err
	}
	st.record = record{Began: st.now, Last: name, Bytes: size, To: s.cfg.Folder.Path(""), Recipients: s.cfg.recipients()}
	s.log.Info().Str("file", name).Int64("bytes", size).Dur("took_ms", time.Since(st.read)).Msg("scheduled backup verified")
	if err := s.prune(ctx, st, false); err != nil {
		return fmt.Errorf("the backup is verified, but older ones cannot be deleted: %w", err)
	}
	return nil
}

func (s *scheduler) newName(ctx context.Context, st *state) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	info, err := s.store.Info(ctx)
	if err != nil {
		return "", err
	}
	// If the clocks differ, the later time keeps --before from choosing a backup that is too new.
	wall := slices.MaxFunc([]time.Time{time.Now(), st.now.Wall.Add(time.Since(st.read))}, time.Time.Compare)
	return archive.NewName(cmp.Or(st.ancestry.Line, fmt.Sprintf("%016x", info.ID)), wall, info.Now, len(s.cfg.Recipients) > 0), nil
}
