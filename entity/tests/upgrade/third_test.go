//go:build process && linux && long

package upgrade

import (
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/npm"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestDataAndRunsOfTheThirdReleaseLoad(t *testing.T) {
	const commit, app = "109ed95e", "python3 upgraded/app.py"
	tree := fixture.Checkout(t, commit)
	for _, store := range []string{"builtin", "postgres", "mongodb"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			flags, backup := emptyStoreFlags(t, store), t.TempDir()+"/backup"
			old := release{role: "old", binary: tree + "/meshnode", dir: entityfixture.Apps(t), pythonSDK: npm.SDK(tree, "python")}.start(t, flags, app)
			old.createStore(store)
			old.leaveOpenWork()
			old.await("store backup " + backup)
			old.Signal(syscall.SIGTERM)
			old.Wait()

			upgraded := thisTree(t).start(t, flags, app)
			restored := thisTree(t).start(t, append(emptyStoreFlags(t, store), "--join", fixture.FreeAddr(t)), app) // A seed keeps it from creating a store.
			restored.await("store init --from " + backup)
			for _, n := range []*releaseNode{upgraded, restored} {
				n.await("call room.Read --key lobby")
				n.checkRuns(old.attempts())
				n.checkEntities()
			}
			for _, n := range []*releaseNode{upgraded, restored} {
				n.want("upgrade status -o json", `"active":1`)
				n.want("upgrade finalize")
			}
		})
	}
}
