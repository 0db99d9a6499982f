//go:build process && linux

package mistakes

import (
	"net/url"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestDatabaseCreatedForARestoreServesNothingBefore(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	original := fixture.StartCluster(t, 1, boxConfig(entityfixture.Postgres(t)))
	original.Node(0).Await("ring --service box", 0, "node-1")
	addToAll(t, original.Node(0), 1)
	original.Node(0).Await("store backup "+file, 0)

	otherDatabase, err := url.Parse(entityfixture.MongoDB(t).URL)
	fixture.Must(t, err)
	otherDatabase.Path = "/restored"
	for _, flags := range [][]string{{"--store", original.Store.URL, "--store-schema", "restored"}, {"--store", otherDatabase.String()}} {
		n := fixture.NewCluster(t, boxConfig(fixture.Store{})).Add(flags...)
		n.Await("doctor", 1, "store init --from")
		_, err := adminrpc.StoreInitForRestore.Call(t.Context(), n.Client(), nil)
		fixture.Must(t, err)
		n.Await("health --ready", 1, "a restore is in progress")
		n.Await(`call box.Add {"n":1} --key 0 --timeout 1s`, 1)
		n.Await("store init --from "+file, 0, "restored 30 entities")
		addToAll(t, n, 2)
	}
}
