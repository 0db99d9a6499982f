//go:build process && linux

package sidecar

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/freeport"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestSidecarBrokenAppIsVisible(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command []string
		reason  string
		noProxy bool
	}{
		"exits":         {[]string{"sh", "-c", "exit 1"}, "the app exited with status 1", false},
		"never listens": {[]string{"sleep", "600"}, `nothing listens on port \d+`, false},
		"no manifest":   {[]string{"sleep", "600"}, `nothing listens on port \d+`, true},
	} {
		t.Run(name, func(t *testing.T) {
			addrs := fixture.FreeAddrs(t, 4)
			other, broken, web, proxy := addrs[0], addrs[1], addrs[2], addrs[3]
			args := []string{"--join", other, "--http", web}
			if !c.noProxy {
				args = append(args, "--proxy", proxy, "--route", "host")
			}
			fixture.StartNode(t, "other", other, "--bootstrap")
			fixture.StartNode(t, "broken", broken, append(append(args, "--"), c.command...)...)
			fixture.AwaitMatch(t, "^503 not ready: "+c.reason, fixture.StatusAndBody("http://"+web+"/readyz"))
			fixture.AwaitMatch(t, "(?s)broken is not ready: "+c.reason+".*exit status 1$", fixture.CommandOutput(t, "health", "--ready", "--addr", broken))
			fixture.AwaitMatch(t, "(?s)\nmeshnode_app_healthy 0\n.*\nmeshnode_ready 0\n", fixture.StatusAndBody("http://"+web+"/metrics"))
			fixture.AwaitMatch(t, "broken .* app down .*\nother .* serving ", fixture.CommandOutput(t, "members", "--addr", other))
			fixture.AwaitMatch(t, `"app_unhealthy": true`, fixture.CommandOutput(t, "members", "-o", "json", "--addr", other))
			top := fixture.CommandOutput(t, "top", "--once", "--addr", other)
			fixture.AwaitMatch(t, "(?s)1 app is unhealthy. broken: "+c.reason+".*broken +app down", top)
			if c.noProxy {
				return
			}
			go func() {
				for request := fixture.StatusAndBody("http://" + proxy); t.Context().Err() == nil; <-time.After(20 * time.Millisecond) {
					request()
				}
			}()
			fixture.AwaitMatch(t, `(?s) [\d.]*[1-9][\d.]* errors/s.*\(HTTP proxy\)`, top)
		})
	}
}

// An SDK app may never bind PORT. If another process took it, a restart would wait for the app to release it.
func TestSidecarKeepsAnUnusedPortReserved(t *testing.T) {
	t.Parallel()
	p := fixture.StartNode(t, "a", fixture.FreeAddr(t), "--bootstrap", "--", "sh", "-c", "echo got $PORT.; exec sleep 600")
	port, _ := strconv.Atoi(fixture.AwaitMatch(t, `got (\d+)\.`, p.Log.String)[1])
	if lock := fmt.Sprint("127.0.0.1:", port+1); port >= 32768 || freeport.Check(t.Context(), lock) == nil {
		t.Errorf("port %d is ephemeral, or its lock is not held", port)
	}
}
