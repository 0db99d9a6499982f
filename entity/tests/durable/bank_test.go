//go:build process && linux

package durable

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/check"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/tests/fixture"
)

// bankClient is the load of one bankworker process.
type bankClient struct {
	in  io.Writer
	out testkit.Log
}

func (c *bankClient) receipts() (all []check.Receipt) {
	for line := range strings.Lines(c.out.String()) {
		var r check.Receipt
		if json.Unmarshal([]byte(line), &r) == nil { // Other lines are events.
			all = append(all, r)
		}
	}
	return all
}

func (c *bankClient) isBusy() bool {
	transfers := slices.DeleteFunc(c.receipts(), func(r check.Receipt) bool { return r.Status != check.Applied || r.From == "" })
	return len(transfers) >= 10
}

// transfers is the workload of three bankworkers. Each is both a sender and a receiver.
type transfers struct {
	*entityfixture.Cluster
	latest map[*fixture.Node]*bankClient
	all    []*bankClient // of every process ever started
}

// startTransfers starts the nodes, and funds the accounts. plant names a bug to inject, or is empty.
func startTransfers(t *testing.T, plant string) *transfers {
	t.Helper()
	b := &transfers{latest: map[*fixture.Node]*bankClient{}}
	seed := fixture.Seed(t)
	connect := func(n *fixture.Node, cmd *exec.Cmd) {
		in, err := cmd.StdinPipe()
		fixture.Must(t, err)
		client := &bankClient{in: in}
		cmd.Stdout = &client.out
		cmd.Args = append(cmd.Args, "-seed", fmt.Sprint(seed+uint64(len(b.all))))
		b.latest[n] = client
		b.all = append(b.all, client)
	}
	worker := []string{entityfixture.Worker(t, "bankworker"), "-plant", plant}
	b.Cluster = entityfixture.StartCluster(t, 3, fixture.Config{Worker: worker, Store: fixture.Builtin, BeforeStart: connect})
	b.StartLocal(node.Config{Observer: true, Profile: membership.Local, Table: router.Params{Partitions: 512}}, nil)

	fmt.Fprintln(b.all[0].in, "deposit")
	fixture.AwaitMatch(t, "(?m)^funded$", b.all[0].out.String)
	b.awaitBusy()
	return b
}

// awaitBusy waits until the process of each node has made some transfers.
func (b *transfers) awaitBusy() {
	b.T.Helper()
	for n, client := range b.latest {
		testkit.Eventually(b.T, testkit.Timeout, n.Name+" makes transfers", client.isBusy)
	}
}

// audit stops the load, and checks the accounts once the nodes have delivered all messages. It also
// returns the number of receipts with each status.
func (b *transfers) audit() (*check.Report, map[check.Status]int) {
	b.T.Helper()
	for _, client := range b.latest {
		fmt.Fprintln(client.in, "quiet")
	}
	for _, client := range b.latest {
		fixture.AwaitMatch(b.T, "(?m)^quiet$", client.out.String) // A worker prints no receipt after this.
	}
	var receipts [][]check.Receipt
	for _, client := range b.all {
		receipts = append(receipts, client.receipts())
	}
	counts := map[check.Status]int{}
	for _, r := range slices.Concat(receipts...) {
		counts[r.Status]++
	}
	ctx, cancel := context.WithTimeout(b.T.Context(), 2*testkit.Timeout)
	defer cancel()
	testkit.EventuallyNoError(b.T, testkit.Timeout, "all messages are delivered", b.Undelivered)
	report, err := check.Audit(ctx, b.Records, receipts...)
	fixture.Must(b.T, err)
	b.T.Logf("%d processes; receipts %v; %v", len(b.all), counts, report)
	for _, n := range b.Nodes() {
		n.Terminate()
	}
	return report, counts
}
