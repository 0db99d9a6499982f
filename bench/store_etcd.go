//go:build unix

package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/freeport"
)

// etcdCluster is three etcd servers with default settings, on the disk of a storeCluster.
type etcdCluster struct {
	*storeCluster
	program   string // see ./etcd
	endpoints []string
}

// startEtcd builds and starts etcd, with its data in dir. The working directory must be this package's.
func (c *storeCluster) startEtcd(ctx context.Context, dir string, out io.Writer) *etcdCluster {
	e := &etcdCluster{storeCluster: c, program: filepath.Join(c.dir, "etcd")}
	fmt.Fprintln(c.stderr, "building etcd; the first time takes minutes")
	c.output(exec.CommandContext(ctx, "go", "build", "-C", "etcd", "-o", e.program))
	version, _, _ := strings.Cut(c.output(exec.CommandContext(ctx, e.program, "server", "--version")), "\n")
	fmt.Fprintln(out, version)
	urls := c.freeURLs(6)
	e.endpoints = urls[3:]
	members := fmt.Sprintf("etcd-0=%s,etcd-1=%s,etcd-2=%s", urls[0], urls[1], urls[2])
	for i, endpoint := range e.endpoints {
		name := fmt.Sprint("etcd-", i)
		c.startProcess(exec.Command(e.program, "server", "--name", name, "--data-dir", filepath.Join(dir, name), "--log-level", "fatal",
			"--initial-cluster", members, "--listen-peer-urls", urls[i], "--initial-advertise-peer-urls", urls[i],
			"--listen-client-urls", endpoint, "--advertise-client-urls", endpoint))
	}
	return e
}

// output runs cmd with a standard input that stays open, and returns its standard output.
func (c *storeCluster) output(cmd *exec.Cmd) string {
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, c.stderr
	_, err := cmd.StdinPipe()
	c.check(err)
	if err := cmd.Run(); err != nil {
		c.Fatalf("%v: %v", cmd, err)
	}
	return out.String()
}

func (c *storeCluster) freeURLs(n int) (urls []string) {
	var reserved freeport.Set
	c.Cleanup(reserved.Release)
	for range n {
		addr, err := reserved.Reserve(context.Background())
		c.check(err)
		urls = append(urls, "http://"+addr.String())
	}
	return urls
}

// bestConnections tries several client setups, and returns the fastest as an argument of puts.
func (e *etcdCluster) bestConnections(ctx context.Context, window time.Duration, out io.Writer) (best int) {
	e.puts(ctx, 1, durableCallers, window) // creates the keys, and grows the files
	var bestRate float64
	fmt.Fprint(out, "etcd's puts/s by connections to the leader (0: balanced over all servers):")
	for _, connections := range []int{0, 1, 4, 16} {
		rate := e.puts(ctx, connections, durableCallers, window).rate
		if fmt.Fprintf(out, " %d: %.0f,", connections, rate); rate > bestRate {
			best, bestRate = connections, rate
		}
	}
	fmt.Fprintln(out, " using", best)
	return best
}

// puts runs callers in a process of their own, like storeCluster.updates.
func (e *etcdCluster) puts(ctx context.Context, connections, callers int, window time.Duration) (r updateRun) {
	out := e.output(exec.CommandContext(ctx, e.program, "load", "-endpoints", strings.Join(e.endpoints, ","), "-time", window.String(),
		fmt.Sprint("-connections=", connections), fmt.Sprint("-callers=", callers), fmt.Sprint("-keys=", len(e.keys)), fmt.Sprint("-size=", stateBytes)))
	_, err := fmt.Sscan(out, &r.rate, &r.p50, &r.p99)
	e.check(err)
	return r
}
