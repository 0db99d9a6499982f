//go:build process && linux && long

package upgrade

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/npm"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/tests/workload"
)

// Version 0.1 writes a state, a timer, a message and the result of a call. This build must find them all, in the same
// store and in a restored backup.
func TestUpgradeKeepsDataOfFirstRelease(t *testing.T) {
	tree := fixture.Checkout(t, "6b56148f")
	current := fixture.Config{App: workload.BoxApp()}
	first := fixture.Config{App: workload.BoxApp(), Binary: tree + "/meshnode", Env: []string{"PYTHONPATH=" + tree + "/sdk/python"}}
	serve := func(cfg fixture.Config, flags []string) *fixture.Node {
		n := fixture.NewCluster(t, cfg).Add(flags...)
		n.Await(`call box.Add {"n":0} --key other`, 0)
		return n
	}
	addOnce := func(n *fixture.Node) { workload.AddToBox(t, n, "k", `{"n":1,"after":"20s"}`, 1, "--id once") }
	check := func(n *fixture.Node) {
		addOnce(n)
		n.Await(`call box.Add {"n":0} --key k`, 0, "112\n")
	}
	for _, store := range []string{"builtin", "postgres"} {
		flags := emptyStoreFlags(t, store)
		backup := filepath.Join(t.TempDir(), "backup")
		old := serve(first, flags)
		addOnce(old)
		workload.AddToBox(t, old, "k", `{"n":10}`, 11)
		old.Await(`call box.Add {"n":100} --key k --durable --delay 20s`, 0)
		old.Await("store backup "+backup, 0)
		old.Signal(syscall.SIGTERM)
		old.Wait()

		check(serve(current, flags))
		restored := fixture.NewCluster(t, current).Add(emptyStoreFlags(t, "builtin")...)
		restored.Await("store restore "+backup, 0)
		check(restored)
	}
}

// Version 0.2 leaves entities, pending work and open runs. This
// build must continue them on the same store, and from a backup on an empty one.
func TestUpgradeKeepsDataAndRunsOfSecondRelease(t *testing.T) {
	tree := fixture.Checkout(t, "8bbb9ede")
	old := release{role: "old", binary: tree + "/meshnode", dir: t.TempDir(), pythonSDK: tree + "/sdk/python"}
	fixture.Must(t, npm.BuildSDK(t.Context(), tree, old.dir+"/node_modules/meshnode"))
	fixture.Must(t, npm.Copy(fixture.Testdata("upgraded"), old.dir+"/upgraded"))
	current := thisTree(t, "new")
	for _, store := range []string{"builtin", "postgres", "mongodb"} {
		for _, app := range []struct {
			language, command string
			stop              syscall.Signal
		}{
			{"python", "python3 upgraded/app.py", syscall.SIGTERM},
			{"typescript", "node upgraded/app.mjs", syscall.SIGKILL},
		} {
			t.Run(store+"/"+app.language, func(t *testing.T) {
				t.Parallel()
				data := emptyStoreFlags(t, store)
				spare := emptyStoreFlags(t, store)
				backup := filepath.Join(t.TempDir(), "backup")

				before := old.start(t, data, app.command)
				before.createStore(store)
				before.leaveOpenWork()
				before.want("store backup " + backup)
				before.Signal(app.stop)
				before.Wait()

				current.checkReplay(t, backup, app.command)
				upgraded := current.start(t, data, app.command)
				restored := current.start(t, spare, app.command)
				restored.createStore(store)
				restored.await("store restore " + backup)
				for _, n := range []*releaseNode{upgraded, restored} {
					n.await("call room.Read --key lobby")
					n.checkRuns(before.attempts())
					n.checkEntities()
				}
			})
		}
	}
}
