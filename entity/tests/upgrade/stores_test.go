//go:build process && linux

package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// savedStore is a store with open work, and its backup.
//
// Its age does not matter: at most --max-downtime, an hour, counts as passed. That ends the apps' short delays, but not
// those of six hours, the expiry of entities or the retention of results. shiftToPresent handles the one exception.
type savedStore struct {
	release
	store string
	// stage is "written" by the release, or, for the releases before 0.3, "opened" by 0.3 afterwards. The latter
	// has the formats of 0.3, but still holds the older release's records.
	stage string
}

func (s savedStore) file(extension string) string {
	return filepath.Join(s.path(s.store), s.stage+extension)
}

func (s savedStore) attemptsFile() string { return filepath.Join(s.path(s.store), "attempts") }

// app spreads the SDKs over the stores, so that each release leaves open runs of both.
func (s savedStore) app() string {
	switch {
	case s.isBefore("0.2"):
		return "python3 box.py"
	case s.store == "builtin":
		return "node upgraded/app.mjs"
	}
	return "python3 upgraded/app.py"
}

// forEachStore omits MongoDB in the short form.
func forEachStore(t *testing.T, test func(*testing.T, savedStore)) {
	t.Parallel()
	for _, store := range testkit.Size([]string{"builtin", "postgres"}, []string{"builtin", "postgres", "mongodb"}) {
		t.Run(store, func(t *testing.T) {
			forEachRelease(t, store, func(t *testing.T, r release, _ string) {
				stages := []string{"written"}
				if r.isBefore("0.3") {
					stages = append(stages, "opened")
				}
				for _, stage := range stages {
					t.Run(stage, func(t *testing.T) {
						t.Parallel()
						test(t, savedStore{r, store, stage})
					})
				}
			})
		})
	}
}

func TestStoresOfEarlierReleasesOpenWhole(t *testing.T) {
	forEachStore(t, func(t *testing.T, s savedStore) {
		flags := loadStore(t, s.store, s.file(".store"))
		if s.isBefore("0.2") && s.store == "postgres" && s.stage == "written" {
			shiftToPresent(t, flags[len(flags)-1])
		}
		n := thisTree(t).start(t, flags, s.app())
		if !s.isBefore("0.3") {
			n.checkAndEndPause()
		}
		s.check(n)

		n.want("upgrade status -o json", fmt.Sprintf(`"active":%d,`, s.clusterVersion))
		n.await("upgrade finalize")
		if s.isBefore("0.2") {
			n.checkBox()
		} else {
			n.await("call room.Read --key lobby", `[["hello","tea","cake"],`)
		}
	})
}

func TestBackupsOfEarlierReleasesRestoreWhole(t *testing.T) {
	forEachStore(t, func(t *testing.T, s savedStore) {
		current := thisTree(t)
		if !s.isBefore("0.2") {
			current.checkReplay(t, s.file(".backup"), s.app())
		}
		flags := emptyStoreFlags(t, testkit.Size("builtin", s.store))
		n := current.start(t, append(flags, "--join", fixture.FreeAddr(t)), s.app()) // A seed keeps it from creating a store.
		hasPauses := s.version == "0.3" || !s.isBefore("0.5")                        // 0.4 has left them out.
		var report []string
		if hasPauses {
			report = append(report, "stillpaused") // await ignores white space.
		}
		n.await("store init --from "+s.file(".backup"), report...)
		if !s.isBefore("0.5") { // Earlier backups have no blocks.
			n.await("user top -o json", `"user":"mallory"`, `"blocked":true`)
		}
		if hasPauses {
			n.checkAndEndPause()
		}
		s.check(n)
	})
}

// check finishes the open work on a node that has the store's data.
func (s savedStore) check(n *releaseNode) {
	if s.isBefore("0.2") {
		n.checkBox()
		return
	}
	n.await("call room.Read --key lobby")
	n.await("store confirm-time") // The data may be older than --max-downtime.
	if !s.isBefore("0.3") {
		n.checkDeadLetter()
	}
	n.checkRuns(readAttempts(n.t, s.attemptsFile()))
	n.checkEntities()
}

func saveStoreAndBackup(t *testing.T, r release, dir string) {
	s := savedStore{r, filepath.Base(dir), "written"}
	flags := emptyStoreFlags(t, s.store)
	old := r.program(t).start(t, flags, s.app())
	if r.isBefore("0.2") {
		old.fillBox()
	} else {
		if s.store != "builtin" { // --bootstrap creates that one.
			old.await("store init")
		}
		old.leaveOpenWork()
		writeFile(t, s.attemptsFile(), readFile(t, old.attemptsFile))
	}
	if !r.isBefore("0.3") {
		old.leaveDecisions()
	}
	s.stopAndSave(old, flags)
	if !r.isBefore("0.3") {
		return
	}

	s.stage = "opened"
	opener := program{binary: releases[indexOf("0.3")].binary(t)}.start(t, flags, "") // Without the app, it rewrites no entity.
	opener.await("store status")
	if s.store == "mongodb" { // It upgrades in the background.
		opener.AwaitLog("upgraded the format")
	}
	s.stopAndSave(opener, flags)
}

// stopAndSave kills the nodes with a TypeScript app, so that the built-in store has entries in its redo log.
func (s savedStore) stopAndSave(n *releaseNode, flags []string) {
	n.await("store backup " + s.file(".backup"))
	if strings.HasPrefix(s.app(), "node ") {
		n.Signal(syscall.SIGKILL)
	} else {
		n.Signal(syscall.SIGTERM)
	}
	n.Wait()
	saveStore(n.t, s.store, flags, s.file(".store"))
}
