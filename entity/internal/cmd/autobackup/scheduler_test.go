package autobackup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"filippo.io/age"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/internal/cmd/archive"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/node/admin"
)

// faultyFolder passes each upload through fault, if that is set.
type faultyFolder struct {
	archive.Folder
	fault func(context.Context, io.Reader) io.Reader
}

func (f *faultyFolder) Put(ctx context.Context, name string, r io.Reader) error {
	if f.fault != nil {
		r = f.fault(ctx, r)
	}
	return f.Folder.Put(ctx, name, r)
}

type fixture struct {
	*scheduler
	t      *testing.T
	folder *faultyFolder
}

// withScheduler runs test with an hourly schedule that keeps two backups of an empty store.
func withScheduler(t *testing.T, test func(*testing.T, *fixture)) {
	testcluster.Run(t, func(t *testing.T) {
		dir, err := archive.NewFolder(t.TempDir())
		must(t, err)
		hourly, err := ParseSchedule("1h")
		must(t, err)
		folder := &faultyFolder{Folder: dir}
		test(t, &fixture{newScheduler(Config{Folder: folder, Schedule: hourly, Keep: 2}, store.NewMemory()), t, folder})
	})
}

func newScheduler(cfg Config, s store.Store) *scheduler {
	return &scheduler{cfg: cfg, store: s, files: ownFiles{store: s}, log: zerolog.Nop(), job: onlyNode{}, registers: gossip{}}
}

type onlyNode struct{}

func (onlyNode) Assigned() bool                { return true }
func (onlyNode) Report(context.Context, error) {}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) create(kind string) {
	change := store.Change{Entity: store.EntityID{Kind: kind}, Op: store.Put, State: []byte("1")}
	_, err := f.store.Commit(f.t.Context(), []store.Txn{{Changes: []store.Change{change}}})
	must(f.t, err)
}

func (f *fixture) run(d time.Duration) *admin.BackupStatus {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Minute) {
		f.poll(f.t.Context())
	}
	return f.latest.Load().status(&f.cfg)
}

// wantBackups checks the times of day of all files.
func (f *fixture) wantBackups(want ...string) {
	f.t.Helper()
	var got []string
	must(f.t, f.folder.List(f.t.Context(), func(name string, _ int64) error {
		got = append(got, name[len("20000101T"):][:4])
		return nil
	}))
	if !slices.Equal(got, want) {
		f.t.Fatalf("the backups are from %q, want %q", got, want)
	}
}

func TestScheduleSkipsANewStoreAndSurvivesARestart(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		if s := f.run(3 * time.Hour); s.Age > s.MaxAge {
			t.Errorf("an empty store is overdue: %+v", s)
		}
		f.wantBackups()
		f.create("cart")
		f.run(150 * time.Minute)
		f.wantBackups("0400", "0500")
		f.scheduler = newScheduler(f.cfg, f.store)
		if s := f.run(10 * time.Minute); s.Age != 40*60 || s.MaxAge != 7200 {
			t.Errorf("after a restart: %+v", s)
		}
		var err error
		f.cfg.Schedule, err = ParseSchedule("30 9 * * *")
		must(t, err)
		f.run(12 * time.Hour)
		f.wantBackups("0500", "0930")
	})
}

func TestFailedUploadsKeepTheGoodBackups(t *testing.T) {
	for want, fault := range map[string]func(context.Context, io.Reader) io.Reader{
		"stalled": func(ctx context.Context, _ io.Reader) io.Reader {
			<-ctx.Done()
			return iotest.ErrReader(ctx.Err())
		},
		"reset": func(_ context.Context, r io.Reader) io.Reader {
			return io.MultiReader(io.LimitReader(r, 20), iotest.ErrReader(errors.New("reset")))
		},
		"differs": func(_ context.Context, r io.Reader) io.Reader { return io.MultiReader(r, strings.NewReader("x")) },
	} {
		withScheduler(t, func(t *testing.T, f *fixture) {
			f.create("cart")
			f.run(90 * time.Minute)
			f.folder.fault = fault
			if s := f.run(2 * time.Hour); s.Age <= s.MaxAge || !strings.Contains(s.Error, want) {
				t.Errorf("got %+v, want it overdue with %q", s, want)
			}
			f.wantBackups("0001", "0101")
			f.folder.fault = nil
			if s := f.run(10 * time.Minute); s.Age > s.MaxAge || s.Error != "" {
				t.Errorf("after the repair: %+v", s)
			}
		})
	}
}

func TestUnfinishedRestoreStopsBackupsAndPruning(t *testing.T) {
	withScheduler(t, func(_ *testing.T, f *fixture) {
		f.create("cart")
		f.run(90 * time.Minute)
		f.folder.fault = func(_ context.Context, r io.Reader) io.Reader {
			data, _ := io.ReadAll(r)
			f.create(sysrecord.RestoreMarker.ID.Kind) // after the snapshot
			return strings.NewReader(string(data))
		}
		f.run(5 * time.Hour)
		f.wantBackups("0001", "0101", "0201")
	})
}

type fullStore struct{ store.Store }

func (fullStore) Commit(context.Context, []store.Txn) ([]store.Outcome, error) {
	return nil, store.ErrFull
}

func TestFullStoreIsBackedUpOnSchedule(t *testing.T) {
	withScheduler(t, func(_ *testing.T, f *fixture) {
		f.create("cart")
		f.scheduler = newScheduler(f.cfg, fullStore{f.store})
		f.run(150 * time.Minute)
		f.wantBackups("0101", "0201")
	})
}

func TestSlowUploaderKeepsTheBackupOfAFasterOne(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.cfg.Keep = 1
		f.create("cart")
		f.run(61 * time.Minute)
		fast := newScheduler(f.cfg, f.store)
		fast.cfg.Folder = f.folder.Folder
		f.folder.fault = func(_ context.Context, r io.Reader) io.Reader {
			time.Sleep(10 * time.Second)
			return r
		}
		var wg sync.WaitGroup
		wg.Go(func() { f.poll(t.Context()) })
		time.Sleep(time.Second)
		fast.poll(t.Context())
		wg.Wait()
		_, err := os.Stat(f.folder.Path(f.run(time.Minute).Last))
		must(t, err)
		f.wantBackups("0101", "0101")
	})
}

// clonedStore has the id of the original.
type clonedStore struct {
	store.Store
	original store.Store
}

func (c clonedStore) Info(ctx context.Context) (store.Info, error) { return c.original.Info(ctx) }

func (f *fixture) clone() *fixture {
	ctx := f.t.Context()
	s := clonedStore{store.NewMemory(), f.store}
	must(f.t, f.store.Export(ctx, store.ExportQuery{}, func(item store.Item) error {
		return commit(ctx, s, store.Txn{Changes: []store.Change{{Entity: item.Entity, Op: store.Put, State: item.Record.State}}})
	}))
	return &fixture{newScheduler(f.cfg, s), f.t, f.folder}
}

func TestCloneAndOriginalPruneNothing(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		f.run(time.Hour)
		clone := f.clone()
		f.run(time.Hour)
		for _, cluster := range []*fixture{clone, f, clone} {
			if s := cluster.run(time.Hour); !strings.Contains(s.Error, errSharedLocation.Error()) {
				t.Errorf("got %+v, want errSharedLocation", s)
			}
		}
		f.wantBackups("0001", "0101", "0200", "0300", "0400")
	})
}

func TestPruningContinuesAfterARestore(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		f.run(time.Hour)
		var file bytes.Buffer
		must(t, backup.Write(t.Context(), f.store, &file))
		summary, err := backup.Verify(bytes.NewReader(file.Bytes()))
		must(t, err)
		f.run(time.Hour)
		_, err = backup.Restore(t.Context(), f.store, &file, summary, true)
		must(t, err)
		f.run(3 * time.Hour)
		f.wantBackups("0001", "0101", "0301", "0401") // The first two can undo the restore.
	})
}

func TestIntervalIsNotRoundedToPolls(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		var err error
		f.cfg.Schedule, err = ParseSchedule("3s")
		must(t, err)
		f.create("cart")
		for range 10 {
			f.poll(t.Context())
			time.Sleep(f.nextPoll())
		}
		entries, err := archive.List(t.Context(), f.folder)
		must(t, err)
		if gap := entries[1].Time.Sub(entries[0].Time); gap != 3*time.Second {
			t.Errorf("the backups are %v apart", gap)
		}
	})
}

func TestMissingBackupIsReportedAndReplaced(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		must(t, os.Remove(f.folder.Path(f.run(10*time.Minute).Last)))
		f.run(10 * time.Minute)
		f.wantBackups("0011")
		must(t, os.RemoveAll(f.folder.Path("")))
		if s := f.run(2 * time.Minute); s.Last != "" || s.Error == "" {
			t.Errorf("without the directory: %+v", s)
		}
		must(t, os.Mkdir(f.folder.Path(""), 0o700))
		if s := f.run(time.Minute); s.Last == "" || s.Error != "" {
			t.Errorf("after the repair: %+v", s)
		}
	})
}

type unreachableFolder struct{ archive.Folder }

func (unreachableFolder) List(context.Context, func(string, int64) error) error {
	return errors.New("unreachable")
}

func TestUnreachableDestinationIsCreditedOnlyWithItsOwnBackup(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		last := f.run(5 * time.Minute).Last
		f.cfg.Folder = unreachableFolder{f.folder}
		if s := f.run(5 * time.Minute); s.Last != last || s.Error == "" {
			t.Errorf("during an outage: %+v", s)
		}
		f.cfg.Folder = f.folder
		if s := f.run(5 * time.Minute); s.Last != last || s.Error != "" {
			t.Errorf("after the outage: %+v", s)
		}
		other, err := archive.NewFolder("other")
		must(t, err)
		f.cfg.Folder = unreachableFolder{other}
		if s := f.run(2 * time.Minute); s.Last != "" || !strings.Contains(s.Error, "unreachable") {
			t.Errorf("at another destination: %+v", s)
		}
	})
}

func TestNewKeyCausesABackupAndAWarningUntilThen(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		replaceKey := func() {
			key, err := age.GenerateHybridIdentity()
			must(t, err)
			f.cfg.Recipients = []age.Recipient{key.Recipient()}
		}
		replaceKey()
		f.create("cart")
		old := f.run(5 * time.Minute)
		replaceKey()
		f.folder.fault = func(context.Context, io.Reader) io.Reader { return iotest.ErrReader(disk.ErrFull) }
		if s := f.run(time.Minute); !s.KeysChanged || !s.Full {
			t.Errorf("with a full destination: %+v", s)
		}
		f.folder.fault = nil
		s := f.run(5 * time.Minute)
		if s.KeysChanged || s.Full || s.Last == old.Last || f.run(5*time.Minute).Last != s.Last {
			t.Errorf("want one new backup: %+v", s)
		}
	})
}

func TestRecordOfAnOlderReleaseCausesNoBackup(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		old := f.run(5 * time.Minute)
		st, err := load(t.Context(), f.store)
		must(t, err)
		st.Recipients = ""
		must(t, st.save(t.Context(), f.store))
		if s := f.run(30 * time.Minute); s.Last != old.Last {
			t.Errorf("%s has followed %s", s.Last, old.Last)
		}
	})
}
