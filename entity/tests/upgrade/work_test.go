//go:build process && linux

package upgrade

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// These functions leave work in a node with the app in entity/tests/testdata/upgraded, and check that work after an upgrade.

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

func (p program) checkReplay(t *testing.T, backup, app string) {
	out, err := p.replay(t, backup, app)
	want := fmt.Sprintf("checked %d open runs", len(upgradedRuns)+1) // with "dormant"
	if err != nil || !strings.Contains(out, want) {
		t.Errorf("workflow check: want %q; got %v:\n%s", want, err, out)
	}
}

// attempts returns the ids of the steps that the node's app has begun, by RUN.STEP.
func (n *releaseNode) attempts() map[string]string { return readAttempts(n.t, n.attemptsFile) }

func readAttempts(t *testing.T, file string) map[string]string {
	ids := map[string]string{}
	for line := range strings.Lines(readFile(t, file)) {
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
	n.await(`call room.Say "hello" --key lobby --id first`, "1") // The stored replies must keep these from adding rows.
	n.await(`call room.Say "tea" --key lobby --id second`, "2")
	for key, rows := range map[string]string{
		"lobby":   `[["hello","tea"],[["hello",0],["tea",1]]]`,
		"timed":   `[["timer"],`,
		"delayed": `[["message"],`,
		"ordered": `[["a","b","c"],`,
		"called":  `[["call"],`,
	} {
		n.await("call room.Read --key "+key, rows)
	}
	n.want("entity show room lobby", `"topic":"tea"`, `"size":2`)
	n.checkLateWork()
	n.await("entity find room topic --equals tea", "lobby")
	n.await("entity find room size --equals 2", "lobby")
	n.want("entity migrate room")
	n.await(`call room.Say "cake" --key lobby --id third`)
	n.await("call room.Read --key lobby", `[["hello","tea","cake"],[["cake",2],`)
	n.await("entity find room topic --equals cake", "lobby")
	n.await("entity find room topic --equals tea -o json", `"entities":[]`, `"incomplete":false`)
	n.await("store status")
}

// checkLateWork checks the timer and the message whose delays have not ended.
func (n *releaseNode) checkLateWork() {
	n.want("entity export room --prefix timed", `"timers":[{"name":"late","method":"Deliver","request":"early",`)
	pending := n.MustRun("queue list --state pending --service room --key delayed -o json")
	for _, id := range regexp.MustCompile(`"id": *"([^"]+)"`).FindAllStringSubmatch(pending, -1) {
		if n.try("queue show "+id[1], []string{`"room.Deliver"`, `"early"`}) == "" {
			return
		}
	}
	n.t.Errorf("%s has lost the delayed message; pending are:\n%s", n.Name, pending)
}

// leaveDecisions does what an operator might have done. Call it last, because it pauses the rooms.
func (n *releaseNode) leaveDecisions() {
	n.want(`call room.Deliver "unsent" --key dead --send --after 6h --id canceled`)
	n.want("queue cancel canceled")
	n.want("user block mallory")
	n.want("pause room")
}

func (n *releaseNode) checkDeadLetter() { n.await("queue show canceled", `"dead"`, `"unsent"`) }

func (n *releaseNode) checkAndEndPause() {
	n.await("entity status room", "paused")
	n.want("resume room")
}

// The SDK of 0.1 has no rows, indexes or workflows, so that release runs the app box.py.

// addOnce leaves a state, a timer and the result of a call.
func (n *releaseNode) addOnce() {
	n.await(`call box.Add {"n":0} --key other`)
	workload.AddToBox(n.t, n.Node, "k", `{"n":1,"after":"20s"}`, 1, "--id once")
}

func (n *releaseNode) fillBox() {
	n.addOnce()
	workload.AddToBox(n.t, n.Node, "k", `{"n":10}`, 11)
	n.await(`call box.Add {"n":100} --key k --durable --delay 20s`)
}

func (n *releaseNode) checkBox() {
	n.addOnce()
	n.Await(`call box.Add {"n":0} --key k`, 0, "112\n")
}
