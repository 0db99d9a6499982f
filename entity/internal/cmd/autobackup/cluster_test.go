package autobackup

import (
	"context"
	"io"
	"io/fs"
	"testing"
	"testing/iotest"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
)

func TestBackupsLeaveTheNodesWhoseUploadsFail(t *testing.T) {
	names := []string{"a", "b", "c"}
	for _, healthy := range names {
		withScheduler(t, func(t *testing.T, f *fixture) {
			f.create("cart")
			c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
				return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
			})
			c.Setup = func(n *node.Node) {
				cfg := f.cfg
				if n.Name() != healthy {
					cfg.Folder = &faultyFolder{f.folder, func(context.Context, io.Reader) io.Reader { return iotest.ErrReader(fs.ErrPermission) }}
				}
				entity.NewHost(n, entity.WithStore(f.store))
				inside := extension.Of(n)
				t.Cleanup(Start(t.Context(), n, f.store, inside.Metrics, inside.Registers, cfg))
			}
			for _, name := range names {
				c.Start(name)
			}
			testkit.Eventually(t, 2*time.Minute, "a backup by "+healthy, func() bool {
				st, err := load(t.Context(), f.store)
				return err == nil && st.Last != "" && st.Error == ""
			})
		})
	}
}
