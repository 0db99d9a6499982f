//go:build process && unix

package proctest

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestExampleYjs(t *testing.T) {
	dir := os.Getenv("PROCTEST_YJS")
	if dir == "" {
		t.Fatal("PROCTEST_YJS is not set; run .ci/run examples")
	}
	c := startAppCluster(t, "doc", "node", dir+"/app.mjs")
	key := c.keysOfLeader("doc")[0]
	open := func(role string, firstNode int) *process {
		return startAppClient(t, role, "", slices.Concat([]string{"node", dir + "/typist.mjs", role, key}, c.urls[firstNode:], c.urls[:firstNode])...)
	}
	output := func(p *process) string {
		defer time.AfterFunc(2*time.Minute, p.kill).Stop()
		if <-p.done; !p.cmd.ProcessState.Success() {
			t.Fatalf("%s failed or hung: %v", p.name, p.cmd.ProcessState)
		}
		return p.log.String()
	}

	early := open("read", 1) // follows the pastes, which are too large for events
	output(open("paste", 0))
	typists := []*process{open("X", 0), open("Y", 1), open("Z", 2)}
	for _, p := range typists {
		awaitMatch(t, "typing", p.log.String)
	}
	c.leader.kill()
	for _, p := range typists {
		must(t, p.cmd.Process.Signal(syscall.SIGUSR2))
	}
	for _, p := range typists {
		t.Logf("%s: %s", p.name, output(p))
	}
	_, want, _ := strings.Cut(output(open("read", 2)), "digest ")
	for _, p := range append(typists, early) {
		if _, got, ok := strings.Cut(output(p), "digest "); !ok || got != want {
			t.Errorf("the copy of %s has the digest %q, and a new copy %q", p.name, got, want)
		}
	}

	edit := append([]string{"node", dir + "/edit.mjs", key}, c.urls...)
	output(startAppClient(t, "edit", "the end\n", edit...))
	if got := output(startAppClient(t, "show", "", edit...)); !strings.HasSuffix(got, "the end\n") {
		t.Errorf("the editor shows %q, want the previous editor's line", got)
	}
}
