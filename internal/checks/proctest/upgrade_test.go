//go:build process && linux

package proctest

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
)

// The binary PROCTEST_FIRST_RELEASE writes a state, a timer, a message and the result of a call. This
// build must find them all, in the same store and in a restored backup.
func TestUpgradeKeepsDataOfFirstRelease(t *testing.T) {
	first, current := os.Getenv("PROCTEST_FIRST_RELEASE"), daemon
	if first == "" {
		t.Fatal("run this test with .ci/run upgrade")
	}
	defer func() { daemon = current }()
	builtin := func() []string {
		return []string{"--store", "builtin", "--store-replicas", "1", "--data-dir", t.TempDir()}
	}
	start := func(flags []string) (*boxCluster, *process) {
		c := &boxCluster{t: t}
		if daemon == first { // it was built in its own tree
			c.sdk = filepath.Join(filepath.Dir(first), "sdk/python")
		}
		p := c.start("node-1", freeAddrs(t, 1)[0], nil, flags...)
		c.await(p, `call box.Add {"n":0} --key other`, 0)
		return c, p
	}
	check := func(c *boxCluster, p *process) {
		c.add(p, "k", `{"n":1,"after":"20s"}`, 1, "--id once")
		c.await(p, `call box.Add {"n":0} --key k`, 0, "112\n")
	}
	for _, flags := range [][]string{builtin(), {"--store", pgtest.Start(t).URL()}} {
		daemon = first
		backup := filepath.Join(t.TempDir(), "backup")
		c, p := start(flags)
		c.add(p, "k", `{"n":1,"after":"20s"}`, 1, "--id once")
		c.add(p, "k", `{"n":10}`, 11)
		c.await(p, `call box.Add {"n":100} --key k --durable --delay 20s`, 0)
		c.await(p, "store backup "+backup, 0)
		must(t, p.cmd.Process.Signal(syscall.SIGTERM))
		p.waitExit(t)

		daemon = current
		check(start(flags))
		c = &boxCluster{t: t}
		p = c.start("restored", freeAddrs(t, 1)[0], nil, builtin()...)
		c.await(p, "store restore "+backup, 0)
		check(c, p)
	}
}
