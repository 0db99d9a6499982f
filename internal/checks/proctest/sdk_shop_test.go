//go:build process

package proctest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const (
	vitestCommand = "node_modules/.bin/vitest run "
	pytestCommand = "/usr/bin/python3 -m pytest -q "
)

// shopDir returns a copy of testdata/shop that has both SDKs, Vitest, and the guide test.md.
func shopDir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("PROCTEST_SHOP")
	if dir == "" {
		t.Fatal("PROCTEST_SHOP is not set; run .ci/run harness")
	}
	return dir
}

// runInShop runs a shell script, which must succeed and print want.
func runInShop(t *testing.T, script, want string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Dir = shopDir(t)
	cmd.Env = append(os.Environ(), "MESHNODE_BINARY="+daemon, "NO_COLOR=1")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
		t.Fatalf("%s: %v, want %q in:\n%s", script, err, want, out)
	}
}

func TestHarnessRunsHundredTests(t *testing.T) {
	for _, c := range []struct{ name, script string }{
		{"Vitest", vitestCommand + "--maxWorkers 1 shop-calls shop-background"},
		{"Vitest with 2 workers", vitestCommand + "--maxWorkers 2 shop-calls shop-background"},
		{"pytest", pytestCommand + "test_shop.py"},
		{"pytest with 2 workers", pytestCommand + "-n 2 test_shop.py"},
	} {
		t.Run(c.name, func(t *testing.T) {
			began := time.Now()
			runInShop(t, c.script, "100 passed")
			testkit.TargetAtMost(t, "100 tests in "+c.name, time.Since(began).Round(time.Millisecond), 10*time.Second)
		})
	}
}

func TestHarnessRunsTheGuidesSamples(t *testing.T) {
	const fragmentTest = `test("a fragment", async () => {
		await using mesh = await Harness.start([cart, stock, checkout], { faults: true });
		%s});`
	dir := shopDir(t)
	guide, err := os.ReadFile(filepath.Join(dir, "test.md"))
	must(t, err)
	sources := map[string][]byte{}
	for _, block := range regexp.MustCompile("(?s)```(ts|python)[^\n]*\n(.*?)```").FindAllStringSubmatch(string(guide), -1) {
		language, code := block[1], block[2]
		switch {
		case strings.HasPrefix(code, "import "):
			sources[language] = append(sources[language], code...)
		case strings.Contains(code, "mesh."):
			sources[language] = fmt.Appendf(sources[language], fragmentTest, code)
		}
	}
	must(t, os.WriteFile(filepath.Join(dir, "guide.test.ts"), sources["ts"], 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "test_guide.py"), sources["python"], 0o600))
	runInShop(t, vitestCommand+"guide.test.ts", "4 passed")
	runInShop(t, pytestCommand+"test_guide.py", "1 passed")
}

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
