//go:build process && linux

package upgrade

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/npm"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// upgradedRuns are the runs that are open at the upgrade, and complete after it. One more, "dormant", must stay asleep.
var upgradedRuns = []struct {
	id       string
	recorded string // the last operation in the old release's journal
	outcome  string // of the operation that the upgrade interrupts
}{
	{"waiting", "go", "1"},
	{"unread", "go", "11"},
	{"parent", "child", `[true,"old","old",1,1]`},
	{"child", "go", "1"},
	{"stepping", "count", "null"},
	{"parallel", "beside", `["new","old"]`},
	{"calling", "deliver", "1"},
	{"sleeping", "rest", "null"},
}

// savedReleases have left entities, pending work and open runs in a backup for each SDK. The last is fixture.Baseline.
var savedReleases = []string{"0.4", "0.5"}

var save = flag.Bool("save", false, "have fixture.Baseline write the backups of the last of savedReleases")

func TestUpgradeContinuesTheOpenWorkOfEarlierReleases(t *testing.T) {
	for i, version := range savedReleases {
		t.Run(version, func(t *testing.T) {
			entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
				app := s.Interpreter + " upgraded/app" + s.Extension
				saved := fixture.Path("entity/tests/upgrade/testdata/" + version + "-runs/" + s.Name)
				backup, attempts := saved+".backup", saved+".attempts"
				if *save && i == len(savedReleases)-1 {
					old := baseline(t).start(t, emptyStoreFlags(t, "builtin"), app)
					old.leaveOpenWork()
					fixture.Must(t, os.MkdirAll(filepath.Dir(backup), 0o755))
					fixture.Must(t, os.RemoveAll(backup))
					old.want("store backup " + backup)
					fixture.MustExecute(t, "cp", old.attemptsFile, attempts)
				}

				current := thisTree(t)
				current.checkReplay(t, backup, app)
				restored := current.start(t, emptyStoreFlags(t, "builtin"), app)
				restored.await("store restore " + backup)
				restored.await("call room.Read --key lobby")
				restored.checkRuns(readAttempts(t, attempts))
				restored.checkEntities()
			})
		})
	}
}

func emptyStoreFlags(t *testing.T, store string) []string {
	switch store {
	case "postgres":
		return []string{"--store", pgtest.Start(t).URL()}
	case "mongodb":
		return []string{"--store", mongotest.ReplicaSet(t, 1).URL()}
	default:
		return []string{"--store", "builtin", "--store-replicas", "1", "--data-dir", t.TempDir()}
	}
}

// release is a binary with its SDKs.
type release struct {
	role      string // for the app, such as "old" or "new"
	binary    string
	dir       string // has a copy of testdata/upgraded, and the TypeScript SDK in node_modules
	pythonSDK string
}

func thisTree(t *testing.T) release {
	return release{role: "new", binary: fixture.Meshnode(t), dir: entityfixture.Apps(t), pythonSDK: fixture.Path("entity/sdk/python")}
}

func baseline(t *testing.T) release {
	tree := fixture.Checkout(t, fixture.Baseline)
	return release{role: "old", binary: tree + "/meshnode", dir: entityfixture.AppsAt(t, fixture.Baseline), pythonSDK: npm.SDK(tree, "python")}
}

// releaseNode is a cluster of one node, which a test operates with the commands of the node's release.
type releaseNode struct {
	*fixture.Node
	t            *testing.T
	attemptsFile string
}

func (r release) start(t *testing.T, storeFlags []string, app string) *releaseNode {
	n := &releaseNode{t: t, attemptsFile: filepath.Join(t.TempDir(), "attempts")}
	fixture.Must(t, os.WriteFile(n.attemptsFile, nil, 0o600))
	n.Node = fixture.NewCluster(t, fixture.Config{
		Binary:      r.binary,
		Flags:       []string{"--profile", "lan", "--drain-timeout", "2s"},
		App:         strings.Fields(app),
		Env:         []string{"RELEASE=" + r.role, "ATTEMPTS=" + n.attemptsFile, "PYTHONPATH=" + r.pythonSDK},
		BeforeStart: func(_ *fixture.Node, cmd *exec.Cmd) { cmd.Dir = r.dir },
	}).Add(storeFlags...)
	return n
}

// replay checks the open runs of a backup, as the changelog advises before an upgrade.
func (r release) replay(t *testing.T, backup, app string) (output string, _ error) {
	cmd := exec.CommandContext(t.Context(), r.binary, append([]string{"workflow", "check", "--from", backup, "--"}, strings.Fields(app)...)...)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), "RELEASE="+r.role, "PYTHONPATH="+r.pythonSDK)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (r release) checkReplay(t *testing.T, backup, app string) {
	out, err := r.replay(t, backup, app)
	want := fmt.Sprintf("checked %d open runs", len(upgradedRuns)+1) // with "dormant"
	if err != nil || !strings.Contains(out, want) {
		t.Errorf("workflow check: want %q; got %v:\n%s", want, err, out)
	}
}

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
		problem = n.try(command, texts)
		return problem == ""
	}, func() string { return problem })
}

func (n *releaseNode) createStore(store string) {
	if store != "builtin" { // --bootstrap creates that one
		n.await("store init")
	}
}

// attempts returns the ids of the steps that the node's app has begun, by RUN.STEP.
func (n *releaseNode) attempts() map[string]string { return readAttempts(n.t, n.attemptsFile) }

func readAttempts(t *testing.T, file string) map[string]string {
	text, err := os.ReadFile(file)
	fixture.Must(t, err)
	ids := map[string]string{}
	for line := range strings.Lines(string(text)) {
		step, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		ids[step] = id
	}
	return ids
}

func (n *releaseNode) leaveOpenWork() {
	n.await(`call room.Say "hello" --key lobby --id first`)
	n.await(`call room.Say "tea" --key lobby --id second`)
	n.await("workflow start job dormant")
	n.await("workflow show job dormant -o json", ":rest:")
	for _, run := range upgradedRuns {
		if run.id != "child" {
			n.await("workflow start job " + run.id)
		}
		n.await("workflow show job "+run.id+" -o json", ":"+run.recorded+":")
	}
	n.want("workflow signal job unread earlier 10")
	n.await("call room.Schedule --key timed --id schedule")
	testkit.EventuallyWithReason(n.t, testkit.Timeout, func() bool {
		ids := n.attempts()
		return ids["stepping.last"] != "" && ids["parallel.last"] != ""
	}, func() string { return fmt.Sprint("want two steps in flight; got ", n.attempts()) })
}

func (n *releaseNode) checkRuns(oldIDs map[string]string) {
	for _, id := range []string{"waiting", "unread", "child", "dormant"} {
		n.want("workflow signal job " + id + " go 1")
	}
	for _, run := range upgradedRuns {
		n.await("call job.Result --key "+run.id, `[true,"old","old",1,`+run.outcome+"]")
		n.await("call room.Read --key of-"+run.id, `[["once"],`)
	}
	n.await("call job.Status --key dormant", `"status":"waiting"`)
	n.want("workflow cancel job dormant")
	n.await("call job.Status --key dormant", `"status":"canceled"`)

	ids := n.attempts()
	if len(ids) != len(upgradedRuns) {
		n.t.Errorf("%s: want only the last step of each run; got %v", n.Name, ids)
	}
	for step, id := range ids {
		if !strings.HasSuffix(step, ".last") {
			n.t.Errorf("%s has repeated the recorded step %s", n.Name, step)
		}
		if oldID, begun := oldIDs[step]; begun && oldID != id {
			n.t.Errorf("%s has changed the id of %s from %s to %s", n.Name, step, oldID, id)
		}
	}
}

func (n *releaseNode) checkEntities() {
	n.await(`call room.Say "hello" --key lobby --id first`) // the stored reply must keep this from adding a row
	for key, rows := range map[string]string{
		"lobby":   `[["hello","tea"],[["hello",0],["tea",1]]]`,
		"timed":   `[["timer"],`,
		"delayed": `[["message"],`,
		"ordered": `[["a","b","c"],`,
		"called":  `[["call"],`,
	} {
		n.await("call room.Read --key "+key, rows)
	}
	n.await("entity find room topic --equals tea", "lobby")
	n.await("entity find room size --equals 2", "lobby")
	n.want("entity migrate room")
	n.await(`call room.Say "cake" --key lobby --id third`)
	n.await("call room.Read --key lobby", `[["hello","tea","cake"],[["cake",2],`)
	n.await("entity find room topic --equals cake", "lobby")
	n.await("entity find room topic --equals tea -o json", `"entities":[]`, `"incomplete":false`)
	n.await("store status")
}
