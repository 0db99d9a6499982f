package autobackup

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"filippo.io/age"

	"github.com/meshnode/meshnode/entity/internal/cmd/archive"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

// gossip is the registers of one cluster.
type gossip map[string]string

func (g gossip) Get(_, key string) (string, bool) { return g[key], true }

func (gossip) Values(string) []string                         { return nil }
func (gossip) Export(string) [][]byte                         { return nil }
func (gossip) Import(context.Context, string, [][]byte) error { return nil }

func (g gossip) Set(_ context.Context, _, key, value string) error {
	g[key] = value
	return nil
}

func TestFullDestinationRecoversWhenKeepIsLowered(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		room := 3
		f.folder.fault = func(ctx context.Context, r io.Reader) io.Reader {
			if entries, _ := archive.List(ctx, f.folder); len(entries) >= room {
				return iotest.ErrReader(syscall.ENOSPC)
			}
			return r
		}
		f.cfg.Keep = 10
		f.create("cart")
		f.run(4 * time.Hour)
		f.wantBackups("0001", "0101", "0201")
		f.cfg.Keep = 3
		s := f.run(20 * time.Minute)
		if s.Error != "" || s.Age > 20*60 {
			t.Fatalf("%+v", s)
		}
		room, f.cfg.Keep = 0, 1
		f.run(3 * time.Hour)
		f.wantBackups(s.Last[len("20000101T"):][:4])
	})
}

func TestCloneKeepsTheBackupsOfItsOriginal(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.cfg.Keep = 10
		f.create("cart")
		f.run(2 * time.Hour)
		f.cfg.Keep = 1
		f.scheduler = newScheduler(f.cfg, f.store) // the same records, in another cluster
		f.run(2 * time.Hour)
		f.wantBackups("0001", "0101", "0301")
	})
}

func TestContinuedLineKeepsItsSourceAndLaterBackups(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.cfg.Keep = 3
		f.create("cart")
		f.run(3 * time.Hour)
		old, err := archive.List(t.Context(), f.folder)
		must(t, err)
		f.cfg.Keep = 1
		f.scheduler = newScheduler(f.cfg, store.NewMemory())
		ancestry, _ := json.Marshal(backup.Ancestry{Line: old[1].Store, Taken: old[1].StoreTime, Restored: time.Now().UnixMicro()})
		must(t, commit(t.Context(), f.store, sysrecord.Ancestry.Put(0, ancestry)))
		f.create("cart")
		f.run(2 * time.Hour)
		f.wantBackups("0101", "0201", "0401")
	})
}

func TestStatusDescribesTheLastBackupAndNotTheSettings(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		f.run(5 * time.Minute)
		f.cfg.Recipients = []age.Recipient{nil}
		if s := f.run(0); s.Last == "" || s.Encrypted {
			t.Errorf("%+v", s)
		}
	})
}

func TestPruneIgnoresWallClocksAndOtherFiles(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		var names []string
		for i, year := range []int{2099, 2020, 1980, 2021} {
			names = append(names, archive.NewName("0000000000000001", time.Date(year, 1, 1, i, 0, 0, 0, time.UTC), time.UnixMicro(int64(i+1)), false))
			must(t, f.files.announce(t.Context(), names[i], nil))
		}
		other := archive.NewName("0000000000000002", time.Now().Add(9*time.Hour), time.UnixMicro(1), false)
		for _, name := range append(names, other, names[1]+".123.partial", names[0]+".copy") {
			must(t, os.WriteFile(f.folder.Path(name), nil, 0o600))
		}
		must(t, f.prune(t.Context(), &state{record: record{Last: names[2]}}, false))
		f.wantBackups("0200", "0900", "0100", "0300", "0000")
	})
}
