//go:build process && linux

package upgrade

import (
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
)

func TestUpgradeContinuesTheOpenWorkOfEarlierReleases(t *testing.T) {
	forEachRelease(t, "runs", func(t *testing.T, _ release, dir string) {
		for _, s := range entityfixture.SDKs {
			t.Run(s.Name, func(t *testing.T) {
				saved := filepath.Join(dir, s.Name)
				current := thisTree(t)
				current.checkReplay(t, saved+".backup", upgradedApp(s))
				restored := current.start(t, emptyStoreFlags(t, "builtin"), upgradedApp(s))
				restored.await("store restore " + saved + ".backup")
				restored.await("call room.Read --key lobby")
				restored.checkRuns(readAttempts(t, saved+".attempts"))
				restored.checkEntities()
			})
		}
	})
}

func upgradedApp(s entityfixture.SDK) string { return s.Interpreter + " upgraded/app" + s.Extension }

func saveRuns(t *testing.T, r release, dir string) {
	for _, s := range entityfixture.SDKs {
		saved := filepath.Join(dir, s.Name)
		old := r.program(t).start(t, emptyStoreFlags(t, "builtin"), upgradedApp(s))
		old.leaveOpenWork()
		old.want("store backup " + saved + ".backup")
		writeFile(t, saved+".attempts", readFile(t, old.attemptsFile))
	}
}
