//go:build process && linux

package sidecar

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshnode/meshnode/tests/fixture"
)

func TestSidecarWatchSeesTwoPythonEditsInOneSecond(t *testing.T) {
	t.Setenv("PYTHONDONTWRITEBYTECODE", "")
	dir := t.TempDir()
	save := func(version int64) {
		temp, modified := filepath.Join(dir, "lib.tmp"), time.UnixMilli(1e12+version)
		fixture.Must(t, os.WriteFile(temp, fmt.Appendf(nil, "print('version %d', flush=True)", version), 0o600))
		fixture.Must(t, os.Chtimes(temp, modified, modified))
		fixture.Must(t, os.Rename(temp, filepath.Join(dir, "lib.py")))
	}
	save(1)
	p := fixture.StartNode(t, "a", fixture.FreeAddr(t), "--bootstrap", "--serve", "app.*", "--watch", dir, "--", "env", "PYTHONPATH="+dir, "python3", "-c", "import lib, time; time.sleep(600)")
	fixture.AwaitMatch(t, "version 1", p.Log.String)
	save(2)
	fixture.AwaitMatch(t, "version 2", p.Log.String)
}
