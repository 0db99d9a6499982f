//go:build process && linux && long

package sdk

import (
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/npm"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestIdleClientLetsBunAndDenoExit(t *testing.T) {
	dir := t.TempDir()
	fixture.Must(t, npm.Run(t.Context(), dir, "install", "@oven/bun-linux-x64@1.5.0", "@deno/linux-x64-glibc@2.9.10"))
	bun := dir + "/node_modules/@oven/bun-linux-x64/bin/bun"
	deno := dir + "/node_modules/@deno/linux-x64-glibc/deno"
	fixture.MustExecute(t, "chmod", "+x", bun, deno)
	t.Setenv("MESHNODE_BINARY", fixture.Meshnode(t))
	t.Setenv("RUNTIMES", bun+","+deno+" run -A")
	t.Setenv("DENO_NO_UPDATE_CHECK", "1")
	t.Setenv("DO_NOT_TRACK", "1")
	const script = "npx tsc -p test && node --test --test-name-pattern 'an idle client' build/backend.test.js"
	fixture.MustExecute(t, "env", "-C", entityfixture.TypeScriptSDK(t), "sh", "-c", script)
}
