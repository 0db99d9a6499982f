package wal

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/storage/disk"
	"github.com/meshnode/meshnode/internal/storage/disk/faulty"
)

// run opens a log, performs some steps and closes it, three times over.
func (a *actor) run(fsys *faulty.FS, steps int) error {
	for range 3 {
		if err := a.reopen(fsys); err != nil {
			return err
		}
		for range steps {
			if err := a.step(); err != nil {
				return errors.Join(err, a.log.Close())
			}
		}
		if err := a.close(); err != nil {
			return err
		}
	}
	return nil
}

// image is a possible state of the disk after a failure, with the history until then.
type image struct {
	fsys *faulty.FS
	*history
	what string
}

// recordCrashImages runs random operations and takes images before each one that changes the disk.
func recordCrashImages(t *testing.T, seed uint64, steps, each int) (images []image) {
	t.Helper()
	fsys, a := newDisk(t), newActor(seed)
	acquire := func(op faulty.Op) error {
		switch op.Kind {
		case faulty.Read, faulty.List, faulty.MkdirAll, faulty.Lock:
			return nil
		}
		for i := range each {
			s := uint64(op.N*each + i)
			images = append(images, image{fsys.Crash(s), a.clone(), fmt.Sprintf("seed %d, before %v, power failure %d", seed, op, s)})
		}
		images = append(images, image{fsys.Kill(), a.clone(), fmt.Sprintf("seed %d, before %v, killed", seed, op)})
		return nil
	}
	fsys.Inject(acquire)
	if err := a.run(fsys, steps); err != nil {
		t.Fatal(err)
	}
	return images
}

// TestPowerFailure cuts the power at every write, sync and directory change of some runs, in
// several ways each. The log must then hold a prefix of what was appended, including everything
// acknowledged. Afterwards the log continues, and the power fails again.
func TestPowerFailure(t *testing.T) {
	seeds, each := testkit.Size(1, 6), testkit.Size(2, 4)
	images, cut := 0, 0
	for seed := range uint64(seeds) {
		for i, m := range recordCrashImages(t, seed, 25, each) {
			images++
			a := &actor{history: m.history, random: newActor(seed + 100).random, next: 1000}
			o, err := open(testConfig(m.fsys))
			if err == nil {
				err = a.history.check(o)
				a.log, a.acked = o.Log, len(a.events)
			}
			if err != nil {
				t.Fatalf("%s: %v", m.what, err)
			}
			if o.found.Cut > 0 {
				cut++
			}
			for range 3 {
				if err := a.give(false); err != nil {
					t.Fatal(err)
				}
			}
			again := m.fsys.Crash(uint64(i))
			if err := a.close(); err != nil {
				t.Fatal(err)
			}
			if err := a.reopen(again); err != nil {
				t.Fatalf("%s, went on, and power failure %d: %v", m.what, i, err)
			}
			if err := a.close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Logf("%d states, %d with a torn end", images, cut)
	if cut < images/20 {
		t.Errorf("of %d states, only %d had a torn end: the failures are too mild", images, cut)
	}
}

// TestPowerFailureInRecovery cuts the power at each operation while the log is being opened after a
// power failure.
func TestPowerFailureInRecovery(t *testing.T) {
	for i, m := range recordCrashImages(t, 3, testkit.Size(6, 12), testkit.Size(1, 2)) {
		var images []image
		m.fsys.Inject(func(op faulty.Op) error {
			images = append(images, image{m.fsys.Crash(uint64(i + op.N)), m.history.clone(), fmt.Sprintf("%s, and %v", m.what, op)})
			return nil
		})
		o, err := open(testConfig(m.fsys))
		if err != nil {
			t.Fatalf("%s: %v", m.what, err)
		}
		m.fsys.Inject(nil)
		if err := o.Close(); err != nil {
			t.Fatal(err)
		}
		for _, second := range images {
			a := &actor{history: second.history}
			if err := a.reopen(second.fsys); err != nil {
				t.Fatalf("%s: %v", second.what, err)
			}
			if err := a.close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// faultCase is a way in which operations of one kind fail.
type faultCase struct {
	name  string
	kind  faulty.Kind
	err   error
	class error // the kind that the error must have; nil allows any
}

func faultCases() []faultCase {
	return []faultCase{
		{"EIO on write", faulty.Write, syscall.EIO, nil},
		{"EIO in a write", faulty.Write, &faulty.Short{Bytes: 600, Err: syscall.EIO}, nil},
		{"disk full", faulty.Write, &faulty.Short{Bytes: 40, Err: syscall.ENOSPC}, disk.ErrFull},
		{"disk full at once", faulty.Write, syscall.ENOSPC, disk.ErrFull},
		{"EIO on sync", faulty.Sync, syscall.EIO, nil},
		{"EIO on the sync of a folder", faulty.SyncDir, syscall.EIO, nil},
		{"no new files", faulty.Open, syscall.EROFS, disk.ErrReadOnly},
		{"EIO on rename", faulty.Rename, syscall.EIO, nil},
		{"EIO on truncate", faulty.Truncate, syscall.EIO, nil},
		{"EIO on remove", faulty.Remove, syscall.EIO, nil},
	}
}

// TestFaults makes each operation of a run fail once, in many ways. The error must keep its kind.
// After a failed write or sync the log must accept nothing more. Acknowledged records must be there
// when the log is opened again, and also after a later power failure.
func TestFaults(t *testing.T) {
	for _, c := range faultCases() {
		t.Run(c.name, func(t *testing.T) {
			failed := 0
			for at := 1; ; at++ {
				if !c.failAt(t, at) {
					break
				}
				failed++
			}
			if failed < 1 {
				t.Fatalf("failed %d times: not what was meant", failed)
			}
		})
	}
}

// failAt makes the at-th operation of the kind fail. It returns false if there are fewer
// operations.
func (c faultCase) failAt(t *testing.T, at int) bool {
	fsys, a := newDisk(t), newActor(uint64(at))
	count := 0
	fsys.Inject(func(op faulty.Op) error {
		if op.Kind != c.kind {
			return nil
		}
		if count++; count != at {
			return nil
		}
		return c.err
	})
	err := a.run(fsys, 10)
	if count < at {
		return false
	}
	var sys syscall.Errno
	if err != nil && !errors.As(err, &sys) || c.class != nil && err != nil && !errors.Is(err, c.class) {
		t.Fatalf("at %d: %v", at, err)
	}
	if err != nil && a.log != nil {
		if _, after := a.log.Append(kindAdd, nil); after == nil {
			t.Fatalf("at %d: appended after %v", at, err)
		}
	}
	fsys.Inject(nil)
	if err := a.reopen(fsys); err != nil {
		t.Fatalf("at %d, after %v: %v", at, err, err)
	}
	for range 2 {
		if err := a.give(false); err != nil {
			t.Fatal(err)
		}
	}
	after := fsys.Crash(uint64(at))
	if err := a.close(); err != nil {
		t.Fatal(err)
	}
	if err := a.reopen(after); err != nil {
		t.Fatalf("at %d, and a power failure: %v", at, err)
	}
	if err := a.close(); err != nil {
		t.Fatal(err)
	}
	return true
}
