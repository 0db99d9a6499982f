//go:build process && linux

package upgrade

import (
	"errors"
	"flag"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/npm"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

var saveOld = flag.Bool("save-old", false, "build the versions 0.1 to 0.3, and have them replace the stores in testdata")

// oldStore is a folder in testdata. It has a store and its backup twice: as an old release has "written" them, and after
// version 0.3 has "opened" that store. The latter still hold the old release's records.
type oldStore struct{ release, store, language string }

var oldStores = []oldStore{
	{"0.1", "builtin", "python"},
	{"0.1", "postgres", "python"},
	{"0.2", "builtin", "typescript"},
	{"0.2", "postgres", "python"},
	{"0.2", "mongodb", "python"},
}

func (o oldStore) path(file string) string {
	return fixture.Path("entity/tests/upgrade/testdata/" + o.release + "-" + o.store + "/" + file)
}

func (o oldStore) app() string {
	switch {
	case o.release == "0.1":
		return strings.Join(workload.BoxApp(), " ")
	case o.language == "python":
		return "python3 upgraded/app.py"
	}
	return "node upgraded/app.mjs"
}

// forEachOldStore skips the databases in the short form.
func forEachOldStore(t *testing.T, test func(*testing.T, oldStore)) {
	for _, o := range oldStores {
		if o.store == "builtin" || testkit.Size(false, true) {
			t.Run(o.release+"/"+o.store, func(t *testing.T) {
				t.Parallel()
				test(t, o)
			})
		}
	}
}

func TestOldRecordsLoadAfterTheThirdReleaseHasOpenedThem(t *testing.T) {
	if *saveOld {
		t.Run("save", saveOldStores)
	}
	forEachOldStore(t, func(t *testing.T, o oldStore) {
		current := thisTree(t)
		upgraded := current.start(t, loadStore(t, o.store, o.path("opened.store")), o.app())
		restored := current.start(t, emptyStoreFlags(t, o.store), o.app())
		restored.createStore(o.store)
		restored.await("store restore " + o.path("opened.backup"))
		if o.release == "0.1" {
			upgraded.checkBox()
			restored.checkBox()
			return
		}
		current.checkReplay(t, o.path("opened.backup"), o.app())
		for _, n := range []*releaseNode{upgraded, restored} {
			n.await("call room.Read --key lobby")
			n.await("store confirm-time") // The data is older than --max-downtime.
			n.checkRuns(readAttempts(t, o.path("attempts")))
			n.checkEntities()
		}
	})
}

func TestOldReleasesMustUpgradeThroughTheThird(t *testing.T) {
	forEachOldStore(t, func(t *testing.T, o oldStore) {
		flags := loadStore(t, o.store, o.path("written.store"))
		if o.release == "0.2" && o.store == "builtin" { // Version 0.3 leaves no mark in a directory that it only opens.
			thisTree(t).start(t, flags, o.app()).await("call room.Read --key lobby")
		} else {
			n := fixture.NewCluster(t, fixture.Config{MayExit: true}).Add(flags...)
			fixture.AwaitMatch(t, `version 0\.3`, n.Log.String)
		}

		empty := thisTree(t).start(t, emptyStoreFlags(t, "builtin"), "")
		empty.await("store status")
		if r := empty.Run("store restore " + o.path("written.backup")); r.Status == 0 || !strings.Contains(r.Stderr, "version 0.3") {
			t.Errorf("the restore has ended with status %d: %s", r.Status, r.Stderr)
		}
	})
}

// saveOldStores writes the folders of oldStores. Version 0.3 runs without the app, so that it rewrites no entity.
func saveOldStores(t *testing.T) {
	third := release{binary: fixture.Checkout(t, "109ed95e") + "/meshnode"}
	trees := map[string]string{"0.1": fixture.Checkout(t, "6b56148f"), "0.2": fixture.Checkout(t, "8bbb9ede")}
	apps := t.TempDir()
	fixture.Must(t, npm.BuildSDK(t.Context(), trees["0.2"], apps+"/node_modules/meshnode"))
	fixture.Must(t, npm.Copy(entityfixture.Testdata("upgraded"), apps+"/upgraded"))
	forEachOldStore(t, func(t *testing.T, o oldStore) {
		fixture.Must(t, errors.Join(os.RemoveAll(o.path("")), os.MkdirAll(o.path(""), 0o755)))
		flags := emptyStoreFlags(t, o.store)
		stopAndSave := func(n *releaseNode, stage string) {
			n.await("store backup " + o.path(stage+".backup"))
			n.Signal(map[string]syscall.Signal{"python": syscall.SIGTERM, "typescript": syscall.SIGKILL}[o.language])
			n.Wait()
			saveStore(t, o.store, flags, o.path(stage+".store"))
		}

		tree := trees[o.release]
		old := release{role: "old", binary: tree + "/meshnode", dir: apps, pythonSDK: npm.SDK(tree, "python")}.start(t, flags, o.app())
		if o.release == "0.1" {
			old.fillBox()
		} else {
			old.createStore(o.store)
			old.leaveOpenWork()
			fixture.MustExecute(t, "cp", old.attemptsFile, o.path("attempts"))
		}
		stopAndSave(old, "written")

		opener := third.start(t, flags, "")
		opener.await("store status")
		if o.store == "mongodb" { // It upgrades in the background.
			testkit.Eventually(t, testkit.Timeout, "the upgrade", func() bool { return strings.Contains(opener.Log.String(), "upgraded the format") })
		}
		stopAndSave(opener, "opened")
	})
}

// addOnce leaves a state, a timer and the result of a call.
func (n *releaseNode) addOnce() {
	n.await(`call box.Add {"n":0} --key other`)
	workload.AddToBox(n.t, n.Node, "k", `{"n":1,"after":"20s"}`, 1, "--id once")
}

func (n *releaseNode) fillBox() {
	n.addOnce()
	workload.AddToBox(n.t, n.Node, "k", `{"n":10}`, 11)
	n.await(`call box.Add {"n":100} --key k --durable --delay 20s`)
}

func (n *releaseNode) checkBox() {
	n.addOnce()
	n.Await(`call box.Add {"n":0} --key k`, 0, "112\n")
}
