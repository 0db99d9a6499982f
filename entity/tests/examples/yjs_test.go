//go:build process && linux

package examples

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestExampleYjs(t *testing.T) {
	dir := entityfixture.Example(t, "yjs")
	fixture.MustExecute(t, "cp", entityfixture.Testdata("typist.mjs"), dir)
	c := startExample(t, "doc", "node", dir+"/app.mjs")
	key := c.keysOfLeader("doc")[0]
	open := func(role string, firstNode int) *fixture.Process {
		return startAppClient(t, role, "", slices.Concat([]string{"node", dir + "/typist.mjs", role, key}, c.urls[firstNode:], c.urls[:firstNode])...)
	}
	output := func(p *fixture.Process) string {
		defer time.AfterFunc(2*time.Minute, p.Kill).Stop()
		if <-p.Done; !p.Cmd.ProcessState.Success() {
			t.Fatalf("%s failed or hung: %v", p.Name, p.Cmd.ProcessState)
		}
		return p.Log.String()
	}

	early := open("read", 1) // follows the pastes, which are too large for events
	output(open("paste", 0))
	typists := []*fixture.Process{open("X", 0), open("Y", 1), open("Z", 2)}
	for _, p := range typists {
		fixture.AwaitMatch(t, "typing", p.Log.String)
	}
	c.leader.Kill()
	for _, p := range typists {
		p.Signal(syscall.SIGUSR2)
	}
	for _, p := range typists {
		t.Logf("%s: %s", p.Name, output(p))
	}
	_, want, _ := strings.Cut(output(open("read", 2)), "digest ")
	for _, p := range append(typists, early) {
		if _, got, ok := strings.Cut(output(p), "digest "); !ok || got != want {
			t.Errorf("the copy of %s has the digest %q, and a new copy %q", p.Name, got, want)
		}
	}

	edit := append([]string{"node", dir + "/edit.mjs", key}, c.urls...)
	output(startAppClient(t, "edit", "the end\n", edit...))
	if got := output(startAppClient(t, "show", "", edit...)); !strings.HasSuffix(got, "the end\n") {
		t.Errorf("the editor shows %q, want the previous editor's line", got)
	}
}
