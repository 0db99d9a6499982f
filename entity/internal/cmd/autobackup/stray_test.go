package autobackup

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/cmd/archive"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
)

const fiveYears = 5 * 365 * 24 * time.Hour

// plant creates a file with the name of a backup.
func (f *fixture) plant(storeID string, storeTime time.Time, content []byte) (name string) {
	name = archive.NewName(storeID, time.Now(), storeTime, false)
	must(f.t, os.WriteFile(f.folder.Path(name), content, 0o600))
	return name
}

func (f *fixture) snapshot() ([]byte, backup.Summary) {
	var file bytes.Buffer
	must(f.t, backup.Write(f.t.Context(), f.store, &file))
	summary, err := backup.Verify(bytes.NewReader(file.Bytes()))
	must(f.t, err)
	return file.Bytes(), summary
}

// continueLine restores a backup into a new store, on a node that setup has prepared. It returns the report in JSON.
func (f *fixture) continueLine(file []byte, summary backup.Summary, setup func(*node.Node)) (report string, storeTime time.Time) {
	f.store = store.NewMemory()
	c := testcluster.New(f.t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
	})
	c.Setup = func(n *node.Node) {
		entity.NewHost(n, entity.WithStore(f.store))
		setup(n)
	}
	result, err := backup.Upload(f.t.Context(), c.Start("a"), bytes.NewReader(file), summary, backup.Options{Continue: true})
	must(f.t, err)
	text, _ := json.Marshal(result)
	info, err := f.store.Info(f.t.Context())
	must(f.t, err)
	return string(text), info.Now
}

func TestStrayNameDoesNotMoveStoreTime(t *testing.T) {
	for _, lead := range []time.Duration{25 * time.Hour, fiveYears, 4 * fiveYears} {
		withScheduler(t, func(t *testing.T, f *fixture) {
			f.create("cart")
			file, summary := f.snapshot()
			time.Sleep(72 * time.Hour)
			abandoned := time.Now().Add(23 * time.Hour)
			f.plant(summary.Store, abandoned, nil)
			stray := f.plant(summary.Store, time.Now().Add(lead), nil)

			report, storeTime := f.continueLine(file, summary, func(n *node.Node) {
				inside := extension.Of(n)
				t.Cleanup(Start(t.Context(), n, f.store, inside.Metrics, inside.Registers, f.cfg))
			})
			if past := storeTime.Sub(abandoned); past <= 0 || past > time.Minute {
				t.Errorf("with a name %v ahead, store time is %v past the abandoned history", lead, past)
			}
			if !strings.Contains(report, stray) {
				t.Errorf("the report does not name %s: %s", stray, report)
			}
		})
	}
}

func TestStrayNameDoesNotStopPruning(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		_, summary := f.snapshot()
		f.plant(summary.Store, time.Now().Add(fiveYears), nil)
		if s := f.run(4 * time.Hour); s.Error != "" {
			t.Error(s.Error)
		}
		f.wantBackups("0000", "0201", "0301")
	})
}

func TestOldBackupUnderALaterNameIsNotTheNewest(t *testing.T) {
	withScheduler(t, func(t *testing.T, f *fixture) {
		f.create("cart")
		old, summary := f.snapshot()
		last := f.run(3 * time.Hour).Last
		stray := f.plant(summary.Store, time.Now().Add(fiveYears), old)
		open := func(location string) (path string, _ error) {
			b, err := new(archive.Source).Open(t.Context(), location, nil)
			if err != nil {
				return "", err
			}
			defer b.Close()
			return b.Path, nil
		}
		if path, err := open(f.folder.Path("")); err == nil || !strings.Contains(err.Error(), stray) {
			t.Errorf("the newest is %q: %v", path, err)
		}
		_, err := open(f.folder.Path(stray)) // An operator may still choose it.
		must(t, err)
		must(t, os.Remove(f.folder.Path(stray)))
		if path, err := open(f.folder.Path("")); path != f.folder.Path(last) {
			t.Errorf("without the stray file, the newest is %q: %v", path, err)
		}
	})
}
