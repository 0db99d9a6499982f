//go:build process && linux

package sidecar

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/tests/workload"
)

const tea = `{"item":"tea"}`

// cartApps has the interpreter of each app in testdata/cart. They use no SDK.
var cartApps = map[string]string{"cart.py": "python3", "cart.js": "node", "cart.rb": "ruby"}

func startCarts(t *testing.T, size int, program string) *fixture.Cluster {
	t.Helper()
	app := []string{cartApps[program], fixture.Testdata("cart/" + program)}
	c := fixture.StartCluster(t, size, fixture.Config{HTTP: true, Flags: []string{"--serve", "cart.*"}, App: app})
	awaitRouting(c)
	return c
}

// call returns the status and the body of a call over HTTP.
func call(n *fixture.Node, methodAndQuery, request string) string {
	return fixture.ResponseText(fixture.PostJSON(n.URL+"/v1/call/"+methodAndQuery, request))
}

// awaitRouting waits until each customer reaches the same process through every node, and all apps have customers.
func awaitRouting(c *fixture.Cluster) {
	c.T.Helper()
	c.AwaitConverged()
	servedBy := regexp.MustCompile(`^200 .*"served_by": ?(\d+)`)
	testkit.EventuallyNoError(c.T, testkit.Timeout, "the nodes route alike", func() error {
		apps := map[string]bool{}
		for i := range 20 {
			first := ""
			for _, n := range c.Nodes() {
				reply := call(n, fmt.Sprint("cart.Show?key=customer-", i), tea)
				pid := servedBy.FindStringSubmatch(reply)
				if pid == nil || first != "" && pid[1] != first {
					return fmt.Errorf("customer %d gets %s through %s; want the process %q", i, reply, n.Name, first)
				}
				first = pid[1]
			}
			apps[first] = true
		}
		if len(apps) != len(c.Nodes()) {
			return fmt.Errorf("%d processes serve", len(apps))
		}
		return nil
	})
}

// TestSidecar runs the Python cart app on three nodes under load. A kill fails no idempotent call, and restarts fail
// no call at all.
func TestSidecar(t *testing.T) {
	t.Parallel()
	c := startCarts(t, 3, "cart.py")
	load := workload.StartCalls(t, "cart.Show?idempotent&timeout="+testkit.TargetTimeout(node.DefaultCallTimeout).String(), tea, c.Node(0), c.Node(1))
	c.Node(2).Kill()
	c.AwaitConverged()
	load.Check()
	c.Node(2).Start()
	awaitRouting(c)

	for _, i := range []int{2, 1} {
		others := slices.Delete(c.Nodes(), i, i+1)
		load := workload.StartCalls(t, "cart.Add?timeout="+testkit.TargetTimeout(9*time.Second).String(), tea, others...)
		c.Node(i).Restart()
		awaitRouting(c)
		load.Check()
	}
}

// TestSidecarLanguages checks that the cart app behaves the same in all languages.
func TestSidecarLanguages(t *testing.T) {
	t.Parallel()
	for program := range cartApps {
		t.Run(program, func(t *testing.T) {
			for i, n := range startCarts(t, 2, program).Nodes() {
				for _, c := range []struct{ call, request, want string }{
					{"cart.Add?key=J%C3%BCrgen%20%2B1", tea, fmt.Sprintf(`^200 \{"items":\{"tea":%d\},`, i+1)},
					{"cart.Drop?key=a", tea, "^501 .*there is no cart.Drop"},
					{"cart.Add?key=a", `{"n":1}`, "^400 .*want an item"},
				} {
					if got := call(n, c.call, c.request); !regexp.MustCompile(c.want).MatchString(got) {
						t.Errorf("%s: got %s; want %s", c.call, got, c.want)
					}
				}
			}
		})
	}
}
