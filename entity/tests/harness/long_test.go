//go:build process && linux && long

package harness

import (
	"testing"
)

func TestHarnessSurvivesAMinuteAtABreakpoint(t *testing.T) {
	t.Run("typescript", func(t *testing.T) {
		t.Parallel()
		runInShop(t, "node node_modules/meshnode/test/breakpoint.mjs 60", "pauses: 1, reply: 1")
	})
	t.Run("python", func(t *testing.T) {
		t.Parallel()
		runInShop(t, "(sleep 61; echo continue) | /usr/bin/python3 debugged.py", "(Pdb) reply: 1")
	})
}
