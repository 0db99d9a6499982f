//go:build process && linux

package sdk

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

// transferCommand runs an entity command, and writes its output to a file. It logs the command's cost, and checks its memory.
func (n *sdkNode) transferCommand(t *testing.T, args ...string) (path string) {
	t.Helper()
	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), fixture.Meshnode(t), slices.Concat([]string{"entity"}, args, []string{"--addr", n.Addr})...)
	cmd.Stdout = out
	cmd.Stderr = &stderr
	began := time.Now()
	var peak atomic.Int64
	p := fixture.Launch(t, args[0], cmd)
	go recordPeak(p, &peak)
	if <-p.Done; !cmd.ProcessState.Success() {
		report, _ := os.ReadFile(out.Name())
		t.Fatalf("%s: %v\n%s%.1000s", args, cmd.ProcessState, &stderr, report)
	}
	t.Logf("%s: %v, %d MiB; %s", args[0], time.Since(began).Round(time.Millisecond), peak.Load()>>20, &stderr)
	if peak.Load() > 256<<20 {
		t.Errorf("%s needs more than 256 MiB", args[0])
	}
	return out.Name()
}

func TestSDKExportAndImportLoseNothing(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		const value = `[18446744073709551615,-9223372036854775808,0.1,{"$bytes":"text"}]`
		n := startSDKNode(t, "builtin", s.Command(t, "conformance/vault"))
		call := func(method, request string) string {
			return fixture.ResponseText(fixture.PostJSON(n.URL+"/v1/call/vault."+method+"?key=k", request))
		}
		call("Put", value)
		file := n.transferCommand(t, "export", "vault")
		call("Put", `"corrupt"`)
		n.transferCommand(t, "import", "vault", file, "--replace")
		if got, want := call("Get", ""), fmt.Sprintf("200 [%s,[%[1]s],[0,255]]", value); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

// EXPORT_ENTITIES sets the number of entities. One more has five times as many rows.
func TestSDKExportAndImportNeedLittleMemory(t *testing.T) {
	count := int(fixture.EnvUint("EXPORT_ENTITIES", 2000))
	want := []byte(`{"export":"begin"}` + "\n")
	for i := range count {
		want = fmt.Appendf(want, `{"key":"%09d","schema":1,"state":{"value":"%0100[1]d"}}`+"\n", i)
	}
	want = fmt.Appendf(want, `{"key":"large","schema":1,"state":{"value":null},"collections":[{"name":"log","list":true,"rows":%d}]}`+"\n", 5*count)
	for i := range 5 * count {
		want = fmt.Appendf(want, `{"key":"large","collection":"log","index":%d,"value":%[1]d}`+"\n", i)
	}
	want = append(want, `{"export":"end"}`+"\n"...)
	file := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(file, want, 0o600); err != nil {
		t.Fatal(err)
	}
	n := startSDKNode(t, "builtin", entityfixture.SDKs[0].Command(t, "conformance/vault"))
	n.transferCommand(t, "import", "vault", file)
	if got, _ := os.ReadFile(n.transferCommand(t, "export", "vault")); !bytes.Equal(got, want) {
		t.Errorf("the export differs from the imported file: %.300s", got)
	}
}
