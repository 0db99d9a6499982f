//go:build process && linux

package recovery

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

const documents = 200

func (s *site) populate() {
	s.want(fmt.Sprint(s.each(documents, 1, "Fill", "1000")), "^200$")
	s.sh("meshnode workflow start approval open")
}

// wantRecovered checks the result of populate, and that the counter goes on after atLeast.
func (s *site) wantRecovered(atLeast int64) {
	s.Helper()
	if n := s.awaitWrite(); n <= atLeast {
		s.Errorf("the counter is %d after %d", n, atLeast)
	}
	s.await("meshnode doctor", `ok +store\nok +backups`)
	s.want(fmt.Sprint(s.each(documents, 1, "Check", "null")), "^200$")
	s.sh("meshnode workflow signal approval open decision 1")
	s.await("meshnode workflow show approval open", "completed")
}

// initFrom runs a 'store init --from' that is killed halfway, together with all nodes.
func (s *site) initFrom(command string) {
	s.Helper()
	acked := s.acked.Load()
	s.interrupt(command, "restore requested")
	s.restart()
	s.await("meshnode doctor", "repeat its command")
	s.await("meshnode health --addr 127.0.0.1:7101", "a restore is in progress")
	if n := s.acked.Load(); n != acked {
		s.Errorf("the empty store has answered %d", n)
	}
	s.want(s.sh(command), "restored")
}

func TestLostCluster(t *testing.T) {
	withSite(t, 64, func(s *site) {
		s.populate()
		s.decide()
		saved := s.awaitWrite()
		s.backUp()
		s.lose(0, 1, 2)
		s.start(0, 1, 2)
		s.await("meshnode doctor", "store init --from")
		steps := s.runbook("Replace a lost cluster")
		s.initFrom(steps[0])
		s.wantDecisions()
		s.sh(steps[1])
		s.wantRecovered(saved)
		s.want(s.sh("meshnode store restore backups --identity backup.key --force --dry-run"), "would restore")
	})
}

func TestLostMajority(t *testing.T) {
	withSite(t, 64, func(s *site) {
		s.populate()
		saved := s.awaitWrite()
		s.await("meshnode store status", `node-1 +- +\w+ +0 `)
		s.lose(1, 2)
		s.await("meshnode doctor", "run 'meshnode store recover'")
		steps := s.runbook("Recover from the loss of a majority")
		s.await(steps[0], "Nothing has changed")
		s.interrupt(steps[1], "recovering the store by force")
		s.await(steps[1], "wrote")
		s.start(1, 2)
		s.wantRecovered(saved)
	})
}

func TestDamagedCopies(t *testing.T) {
	withSite(t, 64, func(s *site) {
		s.populate()
		s.decide()
		s.sh("meshnode store compact") // Each record is then in the file, once.
		for i := range s.nodes {
			f, err := os.OpenFile(s.data(i)+"/store/state.db", os.O_RDWR, 0)
			fixture.Must(t, err)
			content, _ := io.ReadAll(f)
			_, err = f.WriteAt([]byte("T"), int64(bytes.Index(content, fmt.Appendf(nil, "text of %d.", 50+10*i))))
			fixture.Must(t, errors.Join(err, f.Close()))
		}
		steps := s.runbook("Salvage damaged copies")
		s.want(s.sh("! "+steps[0]), "0 of 3 are healthy")
		s.restart()
		s.awaitWrite()
		s.await("meshnode doctor", steps[1])
		s.want(fmt.Sprint(s.each(documents, 1, "Fill", "900")), "^197$")

		s.interrupt(steps[1], "for a salvage")
		s.want(s.sh("rm -f salvaged.backup; "+steps[1]), "nothing is missing") // The first attempt may have finished.
		saved := s.acked.Load()
		s.lose(0, 1, 2)
		s.start(0, 1, 2)
		s.initFrom(steps[2])
		s.wantDecisions()
		s.wantRecovered(saved)
	})
}

// fillUp writes documents until the doctor reports a full disk, and returns how many each pass tries. One pass may leave room:
// the checkpoint after the first rejection truncates the log, and may come after the last document.
func (s *site) fillUp() int {
	const tooMany = 14_000
	var report []byte
	testkit.EventuallyWithReason(s.T, testkit.Timeout, func() bool {
		s.Logf("the store has accepted %d documents", s.each(tooMany, 1, "Fill", "3000"))
		report, _ = s.command("meshnode doctor").CombinedOutput()
		return bytes.Contains(report, []byte("run 'meshnode store compact'"))
	}, func() string { return "the doctor reports no full disk:\n" + string(report) })
	return tooMany
}

func (s *site) wantNoReplicaFailure() {
	for _, p := range s.nodes {
		if strings.Contains(p.Log.String(), "replica has failed") {
			s.Error("a replica has run out of space")
		}
	}
}

func TestFullDisks(t *testing.T) {
	withSite(t, 48, func(s *site) {
		n := s.fillUp()
		s.want(fmt.Sprint(s.each(n, 2, "Drop", "null")), fmt.Sprint(n/2))
		s.restart()
		s.await("meshnode store status", "3 of 3")
		saved := s.acked.Load()
		compact := s.runbook("Free a full disk")[0]
		s.interrupt(compact, "joining the store as a learner")
		s.want(s.sh(compact), "compacted")
		s.awaitWrite()
		s.populate()
		s.wantRecovered(saved)
		s.wantNoReplicaFailure()
	})
}

func TestRestoreOnFullDisks(t *testing.T) {
	withSite(t, 48, func(s *site) {
		s.populate()
		s.sh("meshnode store backup small.backup")
		s.fillUp()
		s.sh("meshnode store backup large.backup; meshnode store restore small.backup --force")
		s.await("meshnode store compact", "compacted")
		s.sh("head -c 20M /dev/zero >" + s.data(0) + "/other")
		s.await("meshnode store restore large.backup --force --dry-run", "nothing has changed")
		s.want(s.sh("! meshnode store restore large.backup --force"), "has room for")
		s.wantRecovered(0)
		s.wantNoReplicaFailure()
	})
}

func TestRehearsal(t *testing.T) {
	withSite(t, 64, func(s *site) {
		s.populate()
		s.backUp()
		steps := s.runbook("Rehearse a restore")
		rehearsal := fixture.Launch(t, "rehearsal", s.command("exec "+steps[0]))
		rehearsal.AwaitLog("this node leads the store")
		interrupted := fixture.Launch(t, "command", s.command(steps[1]))
		rehearsal.AwaitLog("restore requested")
		interrupted.KillTree()
		s.want(s.sh(steps[1]+"\nmeshnode store backup other.backup"), `doc .*200`)
		s.want(s.sh("! meshnode store restore other.backup --force"), "but this cluster has the store")
		s.wantRecovered(0)
	})
}

func TestScrubOfAGibibyteFailsNoCall(t *testing.T) {
	withSite(t, 0, func(s *site) {
		s.await("meshnode store status", `last backup +\w+ ago`)
		size := func() int64 {
			info, err := os.Stat(s.data(0) + "/store/state.db")
			fixture.Must(t, err)
			return info.Size()
		}
		s.each(11_000, 1, "Fill", "100000")
		s.sh("meshnode store compact")
		before, failures, acked, began := size(), s.failures.Load(), s.acked.Load(), time.Now()
		var writes sync.WaitGroup
		writes.Go(func() { s.failures.Add(int64(1000 - s.each(11_000, 11, "Fill", "99000"))) })
		s.sh("meshnode store verify")
		t.Logf("%v and %d small calls; the file has grown from %d to %d bytes", time.Since(began), s.acked.Load()-acked, before, size())
		writes.Wait()
		if before < 1<<30 || size() > before*11/10 || s.failures.Load() > failures {
			t.Errorf("%d calls have failed, and the file has %d bytes", s.failures.Load()-failures, size())
		}
	})
}
