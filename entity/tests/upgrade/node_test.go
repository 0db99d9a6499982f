//go:build process && linux

package upgrade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// program is a binary of meshnode with its SDKs.
type program struct {
	role      string // for the app, such as "old" or "new"
	binary    string
	dir       string // has a copy of entity/tests/testdata, and the TypeScript SDK in node_modules
	pythonSDK string
}

func thisTree(t *testing.T) program {
	return program{role: "new", binary: fixture.Meshnode(t), dir: entityfixture.Apps(t), pythonSDK: fixture.Path("entity/sdk/python")}
}

// releaseNode is a cluster of one node, which a test operates with the commands of the node's release.
type releaseNode struct {
	*fixture.Node
	t            *testing.T
	attemptsFile string
}

func (p program) start(t *testing.T, storeFlags []string, app string) *releaseNode {
	n := &releaseNode{t: t, attemptsFile: filepath.Join(t.TempDir(), "attempts")}
	fixture.Must(t, os.WriteFile(n.attemptsFile, nil, 0o600))
	cfg := fixture.Config{
		Flags: []string{"--profile", "lan", "--drain-timeout", "2s"},
		App:   strings.Fields(app),
		Env:   []string{"ATTEMPTS=" + n.attemptsFile},
	}
	p.configure(&cfg)
	n.Node = fixture.NewCluster(t, cfg).Add(storeFlags...)
	return n
}

// configure makes nodes run the program, and their apps use its SDKs.
func (p program) configure(cfg *fixture.Config) {
	cfg.Binary = p.binary
	cfg.Env = append(cfg.Env, "RELEASE="+p.role, "PYTHONPATH="+p.pythonSDK)
	cfg.BeforeStart = func(_ *fixture.Node, cmd *exec.Cmd) { cmd.Dir = p.dir }
}

// replay checks the open runs of a backup, as the changelog advises before an upgrade.
func (p program) replay(t *testing.T, backup, app string) (output string, _ error) {
	cmd := exec.CommandContext(t.Context(), p.binary, append([]string{"workflow", "check", "--from", backup, "--"}, strings.Fields(app)...)...)
	cmd.Dir = p.dir
	cmd.Env = append(os.Environ(), "RELEASE="+p.role, "PYTHONPATH="+p.pythonSDK)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// commandPause limits how often await repeats a command, because each attempt starts a process.
const commandPause = 100 * time.Millisecond

// try runs a command. It describes the problem unless the command succeeds, and prints all texts apart from white space.
func (n *releaseNode) try(command string, texts []string) (problem string) {
	r := n.Run(command)
	output := strings.Join(strings.Fields(r.Stdout), "")
	if r.Status == 0 && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) }) {
		return ""
	}
	return fmt.Sprintf("%s on %s: want %s; got status %d:\n%s%s", command, n.Name, texts, r.Status, r.Stdout, r.Stderr)
}

func (n *releaseNode) want(command string, texts ...string) {
	n.t.Helper()
	if problem := n.try(command, texts); problem != "" {
		n.t.Fatal(problem)
	}
}

func (n *releaseNode) await(command string, texts ...string) {
	n.t.Helper()
	var problem string
	testkit.EventuallyWithReason(n.t, testkit.Timeout, func() bool {
		if problem != "" {
			time.Sleep(commandPause)
		}
		problem = n.try(command, texts)
		return problem == ""
	}, func() string { return problem })
}

// run runs a command in a directory, requires its exit status, and returns standard output. args may have spaces.
func run(t *testing.T, dir string, status int, binary, command string, args ...string) string {
	t.Helper()
	r := fixture.Execute(t, "env", slices.Concat([]string{"--chdir", dir, binary}, strings.Fields(command), args)...)
	if r.Status != status {
		t.Fatalf("%s: want status %d; got %d:\n%s", command, status, r.Status, r.Output())
	}
	return r.Stdout
}

func readFile(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	fixture.Must(t, err)
	return string(text)
}

func writeFile(t *testing.T, file, text string) {
	t.Helper()
	fixture.Must(t, os.MkdirAll(filepath.Dir(file), 0o755))
	fixture.Must(t, os.WriteFile(file, []byte(text), 0o600))
}
