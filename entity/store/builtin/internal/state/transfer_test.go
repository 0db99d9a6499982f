package state

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

func TestStalledReceiverReleasesTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t)
		mustApply(t, m, sendDue(Commit, 0, 1))
		export := func(s *kv.Snapshot, send func([]byte) error) error {
			return Export(s, EncodeExportQuery(store.ExportQuery{}), func() {}, send)
		}
		for _, transfer := range []func(*kv.Snapshot, func([]byte) error) error{export, Dump} {
			snapshot, err := m.DB.Snapshot(start)
			if err != nil {
				t.Fatal(err)
			}
			open := true
			err = transfer(snapshot, func([]byte) error {
				time.Sleep(time.Hour)
				open = snapshot.Read(func(*kv.View) {}) == nil
				return nil
			})
			if open || err == nil {
				t.Errorf("the snapshot is open: %t; error %v", open, err)
			}
		}
	})
}
