package runstore

import (
	"testing"

	"github.com/meshnode/meshnode/node"
)

// A changed name would hide the data of existing clusters.
func TestDefaultSchema(t *testing.T) {
	t.Parallel()
	for cluster, want := range map[string]string{
		node.DefaultCluster: "meshnode", "shop-eu": "meshnode_shop-eu", "Shop.EU": "meshnode-7d3469562a2c9ddf",
	} {
		if got := defaultSchema(cluster); got != want {
			t.Errorf("%s: got %s, want %s", cluster, got, want)
		}
	}
}
