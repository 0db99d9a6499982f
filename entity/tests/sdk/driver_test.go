//go:build process && linux

package sdk

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// inMemory returns a command line that makes a test app declare the storage "memory".
func inMemory(app []string) []string { return append([]string{"env", "STORAGE=memory"}, app...) }

type object = map[string]any

// decodeExact decodes JSON without rounding its numbers.
func decodeExact[T any](t *testing.T, text []byte) (v T) {
	t.Helper()
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	if err := dec.Decode(&v); err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	return v
}

func loadCases[T any](t *testing.T, name string) []T {
	t.Helper()
	text, err := os.ReadFile("../../sdk/conformance/cases/" + name + ".json")
	fixture.Must(t, err)
	return decodeExact[[]T](t, text)
}

// matchesJSON compares decoded JSON. An expected string that starts with ~ is a regular expression.
func matchesJSON(want, got any) bool {
	switch want := want.(type) {
	case object:
		got, ok := got.(object)
		for name := range got {
			_, expected := want[name]
			ok = ok && expected
		}
		for name, w := range want {
			g, present := got[name]
			ok = ok && (w == "?" || present && matchesJSON(w, g))
		}
		return ok
	case []any:
		got, ok := got.([]any)
		return ok && slices.EqualFunc(want, got, matchesJSON)
	case json.Number:
		got, ok := got.(json.Number)
		if !ok || !strings.ContainsAny(want.String(), ".e") {
			return want == got
		}
		w, _ := want.Float64()
		g, _ := got.Float64()
		return math.Float64bits(w) == math.Float64bits(g)
	case string:
		if pattern, ok := strings.CutPrefix(want, "~"); ok {
			if number, ok := got.(json.Number); ok {
				got = number.String()
			}
			got, ok := got.(string)
			return ok && regexp.MustCompile(pattern).MatchString(got)
		}
	}
	return want == got
}

// hasMembers reports whether a driver's result, and its error, have the expected members.
func hasMembers(want, got object) bool {
	for name, w := range want {
		g, ok := got[name]
		if name == "error" && ok {
			ok = hasMembers(w.(object), g.(object))
		} else {
			ok = ok && matchesJSON(w, g)
		}
		if !ok {
			return false
		}
	}
	return want["error"] != nil || got["error"] == nil
}

// sdkDriver is a process that runs the steps of a case with an SDK's client, one at a time.
type sdkDriver struct {
	*fixture.Process
	in  *json.Encoder
	out *json.Decoder
}

func startDriver(t *testing.T, s entityfixture.SDK) *sdkDriver {
	t.Helper()
	args := s.Command(t, "conformance/driver")
	cmd := exec.Command(args[0], args[1:]...)
	in, err := cmd.StdinPipe()
	fixture.Must(t, err)
	out, err := cmd.StdoutPipe()
	fixture.Must(t, err)
	p := fixture.Launch(t, s.Name+" driver", cmd)
	d := &sdkDriver{p, json.NewEncoder(in), json.NewDecoder(out)}
	d.out.UseNumber()
	return d
}

func (d *sdkDriver) do(t *testing.T, step object) (result object) {
	t.Helper()
	defer time.AfterFunc(testkit.Timeout, d.Kill).Stop()
	if err := cmp.Or(d.in.Encode(step), d.out.Decode(&result)); err != nil {
		t.Fatalf("the driver hung or exited at %s: %v", fixture.EncodeJSON(step), err)
	}
	return result
}

// run runs steps with a new client, and checks their results.
func (d *sdkDriver) run(t *testing.T, client object, steps []object) {
	t.Helper()
	connect := object{"op": "connect", "retry_ms": testkit.TargetTimeout(15 * time.Second).Milliseconds()}
	maps.Copy(connect, client)
	d.do(t, connect)
	for i, given := range steps {
		step := object{"op": "call", "key": t.Name()}
		maps.Copy(step, decodeExact[object](t, bytes.ReplaceAll(fixture.EncodeJSON(given), []byte("$KEY"), []byte(t.Name()))))
		if suffix, ok := step["suffix"]; ok {
			step["key"] = fmt.Sprint(step["key"], suffix)
		}
		var got object
		passes := func() bool {
			got = d.do(t, step)
			return hasMembers(step["want"].(object), got)
		}
		why := func() string {
			return fmt.Sprintf("step %d: %s\ngot %s", i+1, fixture.EncodeJSON(given), fixture.EncodeJSON(got))
		}
		if step["eventually"] == true {
			testkit.EventuallyWithReason(t, testkit.Timeout, passes, why)
		} else if !passes() {
			t.Fatal(why())
		}
	}
}

func steps(t *testing.T, text string) []object { return decodeExact[[]object](t, []byte(text)) }

// sdkNode is a one-node cluster with an app. It keeps its addresses and its store across restarts.
type sdkNode struct{ *fixture.Node }

// startSDKNode starts a node on the store "memory", "builtin" or "postgres".
func startSDKNode(t *testing.T, store string, app []string, flags ...string) *sdkNode {
	t.Helper()
	cfg := fixture.Config{HTTP: true, App: app, Flags: flags}
	switch store {
	case "memory":
		cfg.App = inMemory(app)
	case "builtin":
		cfg.Store = fixture.Builtin
		cfg.Flags = append(cfg.Flags, "--store-replicas", "1")
	case "postgres":
		cfg.Store = entityfixture.Postgres(t)
	}
	n := &sdkNode{fixture.NewCluster(t, cfg).Add()}
	n.awaitApp(t)
	return n
}

// crashAndRestart waits until the node serves again.
func (n *sdkNode) crashAndRestart(t *testing.T) {
	t.Helper()
	n.Kill()
	n.Start()
	n.awaitApp(t)
}

func (n *sdkNode) awaitApp(t *testing.T) {
	t.Helper()
	n.AwaitLog("the app is healthy")
	fixture.AwaitConverged(t, n.Node)
}

func (n *sdkNode) client() object { return object{"addresses": []string{n.URL}} }

const appSecret = "0123456789abcdef"

// connectApp starts an app that no node supervises.
func connectApp(t *testing.T, socket, secret string, app []string) *fixture.Process {
	t.Helper()
	return fixture.Spawn(t, "app", append([]string{"env", "MESHNODE_APP_SOCKET=" + socket, "MESHNODE_APP_SECRET=" + secret}, app...)...)
}
