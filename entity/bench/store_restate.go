//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/internal/checks/npm"
)

const (
	restateVersion    = "1.8.1"
	restateSDKVersion = "1.17.2"
)

// restateComparison runs a Node.js app on three nodes of meshnode or of Restate. Only one of
// the two clusters exists at a time, so that neither pays for the other's background work.
type restateComparison struct {
	*storeCluster
	packages string // the directory with Restate and its app
	meshnode build
}

// writeRestateTable prints rounds that have measured many callers and one, on meshnode and then on Restate.
func writeRestateTable(out io.Writer, o benchkit.Options, rounds updateRounds, unit string, rateTarget, latencyTarget float64) {
	const (
		many = iota
		single
		restateMany
		restateSingle
	)
	names := []string{
		many:          fmt.Sprintf("meshnode, %d connections", counterConnections),
		single:        "meshnode, 1 caller",
		restateMany:   fmt.Sprintf("Restate, %d connections", counterConnections),
		restateSingle: "Restate, 1 caller",
	}
	fmt.Fprintf(out, "medians of %s of %v; all results are correct\n", benchkit.RoundsText(o.Rounds), o.Window)
	fmt.Fprintf(out, "%-26s %10s %9s %9s\n", "", unit, "p50, µs", "p99, µs")
	for i, name := range names {
		fmt.Fprintf(out, "%-26s %10.0f %9.0f %9.0f\n", name, rounds.median(rateOf(i)), rounds.median(p50Of(i)), rounds.median(p99Of(i)))
	}
	fmt.Fprintln(out, "within a round:")
	fmt.Fprintf(out, "  %7s of meshnode / Restate  %s (target: at least %v)\n",
		unit, rounds.spread(rateOf(many).over(rateOf(restateMany))), rateTarget)
	fmt.Fprintf(out, "  p50 of one caller / Restate's  %5.2fx (target: at most %v)\n",
		rounds.median(p50Of(single).over(p50Of(restateSingle))), latencyTarget)
}

// install installs Restate in the user's cache directory.
func (r *restateComparison) install(ctx context.Context) {
	cache, err := os.UserCacheDir()
	r.check(err)
	r.packages = filepath.Join(cache, "meshnode-bench", "restate-"+restateVersion+"-"+restateSDKVersion)
	r.check(os.MkdirAll(r.packages, 0o755))
	fmt.Fprintln(r.stderr, "installing Restate in", r.packages)
	r.check(npm.Run(ctx, r.packages, "install", "@restatedev/restate-server@"+restateVersion, "@restatedev/restate-sdk@"+restateSDKVersion))
	r.copyFile("restate/app.mjs", filepath.Join(r.packages, "restate.mjs"))
}

// startRestate runs nodes with restate/restate.toml and env, and one app for all of them.
func (r *restateComparison) startRestate(ctx context.Context, dir string, partitions int, env ...string) *counterService {
	urls := r.freeURLs(10)
	fabric, admin, app := urls[:3], urls[3:6], urls[9]
	s := &counterService{urls: urls[6:9]}
	platform := runtime.GOOS + "-" + strings.Replace(runtime.GOARCH, "amd64", "x64", 1)
	server := filepath.Join(r.packages, "node_modules/@restatedev/restate-server-"+platform, "bin/restate-server")
	command := r.withoutUpdateCheck(ctx, dir, server)
	for i, url := range s.urls {
		addresses := []string{
			`RESTATE_METADATA_CLIENT__ADDRESSES=["` + strings.Join(fabric, `","`) + `"]`,
			"RESTATE_ADMIN__BIND_ADDRESS=" + hostOf(admin[i]),
			"RESTATE_INGRESS__BIND_ADDRESS=" + hostOf(url),
		}
		r.startServer(append(addresses, env...), command[0], append(command[1:],
			"--config-file", "restate/restate.toml",
			"--no-logo",
			"--listen-mode", "tcp",
			"--base-dir", dir,
			"--node-name", fmt.Sprint("node-", i+1),
			"--bind-address", hostOf(fabric[i]),
			"--advertised-address", fabric[i],
			"--auto-provision", fmt.Sprint(i == 0),
			"--default-num-partitions", fmt.Sprint(partitions),
		)...)
	}
	port := app[strings.LastIndex(app, ":")+1:]
	r.startServer([]string{"PORT=" + port, "RESTATE_LOGGING=ERROR"}, "node", filepath.Join(r.packages, "restate.mjs"))
	r.awaitPost(ctx, admin[0], "/deployments", fmt.Sprintf(`{"uri":%q}`, app))
	return s
}

// withoutUpdateCheck returns the command that runs Restate's server. No setting keeps that from asking GitHub for its
// latest release, so it gets a mount namespace in which that name is loopback.
func (r *restateComparison) withoutUpdateCheck(ctx context.Context, dir, server string) []string {
	hosts := filepath.Join(dir, "hosts")
	r.check(os.WriteFile(hosts, []byte("127.0.0.1 localhost api.github.com\n"), 0o600))
	wrapper := []string{"unshare", "--map-root-user", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts}
	if err := exec.CommandContext(ctx, wrapper[0], append(wrapper[1:], "true")...).Run(); err != nil {
		fmt.Fprintln(r.stderr, "Restate will check for updates, because it cannot get a mount namespace:", err)
		return []string{server}
	}
	return append(wrapper, server)
}
