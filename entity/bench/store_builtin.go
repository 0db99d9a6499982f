//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func builtinCommand() *cobra.Command {
	return benchkit.Comparison{
		Name:        "builtin",
		Summary:     "Durable entities on the built-in store",
		Rounds:      3,
		Window:      10 * time.Second,
		QuickWindow: time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.runBuiltin(ctx, o, out)
		}),
	}.Command()
}

// runBuiltin measures calls to durable entities on the built-in store.
func (c *storeCluster) runBuiltin(ctx context.Context, o benchkit.Options, out io.Writer) {
	c.makeDir()
	c.start(ctx)
	fmt.Fprintf(out, "built-in store in %s; %d node processes, %d entities with states of %d bytes\n",
		os.TempDir(), len(c.workers), len(c.keys), stateBytes)
	c.compare(ctx, o, out, []updateLoad{
		c.entityLoad(ctx, o.Window, "many"),
		c.entityLoad(ctx, o.Window, "hot"),
		c.entityLoad(ctx, o.Window, "single"),
	})
}

// makeDir creates c.dir in TMPDIR, which therefore selects the disk.
func (c *storeCluster) makeDir() {
	dir, err := os.MkdirTemp("", "bench-store")
	c.check(err)
	c.Cleanup(func() { _ = os.RemoveAll(dir) })
	c.dir, err = filepath.Abs(dir)
	c.check(err)
}

// storeStatus returns the status of the built-in store, or nil if the first worker does not answer.
func (c *storeCluster) storeStatus(ctx context.Context) *admin.StoreStatusReply {
	status, _ := admin.StoreStatus.Call(ctx, c.n, nil, rpc.Peer(c.workers[0]))
	return status
}

// hasVoters reports whether all voters run and have caught up. status may be nil.
func hasVoters(status *admin.StoreStatusReply) bool {
	if status == nil || status.Problem != "" {
		return false
	}
	voters := 0
	for _, n := range status.Nodes {
		isVoter := n.Role == "voter" || n.Role == "leader"
		// Without a size, the node has not answered, and Healthy may describe its earlier process.
		if isVoter && n.Healthy && n.Bytes > 0 {
			voters++
		}
	}
	return voters == builtin.DefaultReplicas
}

// awaitVoters returns the first status that hasVoters accepts.
func (c *storeCluster) awaitVoters(ctx context.Context) *admin.StoreStatusReply {
	for ; ; c.sleep(ctx, 100*time.Millisecond) {
		if status := c.storeStatus(ctx); hasVoters(status) {
			return status
		}
	}
}
