package gateway

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/workflow"
)

// withJobs serves the workflow job, which returns the signal "go". The test's requests have the role call, may use the ids
// that start with "eu-", and enter at a node that does not know the workflow.
func withJobs(t *testing.T, test func(t *testing.T, entry *node.Node, expect func(request, body string, status int, want string))) {
	testcluster.Run(t, func(t *testing.T) {
		h, shared := newHarness(t, 0, Config{}), store.NewMemory()
		h.Setup = func(n *node.Node) {
			extension.Of(n).Policy.Set(&policy.Policy{Rules: []policy.Rule{{Callers: []string{"shop"}, Methods: []string{"job.*"}, Keys: []string{"eu-*"}}}})
			if host := entity.NewHost(n, entity.WithStore(shared)); n.Name() == "a" {
				workflow.New[int, string]("job").Handle(host, func(run *workflow.Run, _ int) (string, error) {
					value, _, err := workflow.Signal[string](run, "go")
					return value, err
				})
			}
		}
		h.Start("a")
		entry := h.Start("b", func(cfg *node.Config) { cfg.Limits.Outliers.Share = 1 })
		url := h.listen(New(entry, Config{Access: Access{Tokens: []Token{{Name: "shop", Role: rpc.RoleCall, Secret: "shop"}}}}))
		h.Agree()
		time.Sleep(time.Second) // until the nodes have read the store's clock
		test(t, entry, func(request, body string, status int, want string) {
			t.Helper()
			method, path, _ := strings.Cut(request, " ")
			if got := h.send(method, url+path, body, "Authorization", "Bearer shop"); got.StatusCode != status || !strings.Contains(got.body, want) {
				t.Errorf("%s: %d %.500s; want %d and %s", request, got.StatusCode, got.body, status, want)
			}
		})
	})
}

func TestWorkflowsUseTheRoutesOfEntities(t *testing.T) {
	withJobs(t, func(t *testing.T, entry *node.Node, expect func(string, string, int, string)) {
		expect("POST /v1/call/job.Result?key=eu-1", "", 404, "has no run")
		expect("POST /v1/call/job.Start?key=eu-1", "1", 200, `"running"`)
		for range 6 {
			expect("POST /v1/call/job.Result?key=eu-1", "", 504, "ask again")
		}
		if n := entry.Stats()["ejections"]; n != 0 {
			t.Errorf("waiting for a result has ejected its owner %d times", n)
		}
		expect("GET /v1/entities/job?index=status&equals=waiting&key_prefix=eu-", "", 200, `"eu-1"`)
		expect("POST /v1/call/job.Signal?key=eu-1", `{"name":"go","value":"tea"}`, 200, `"running"`)
		expect("POST /v1/call/job.Result?key=eu-1", "", 200, `"tea"`)
		for _, schema := range []string{"Start.request", "Start.reply", "Result.reply", "Signal.request", "Status.reply"} {
			expect("GET /v1/openapi.json", "", 200, "#/components/schemas/job."+schema)
		}
	})
}

func TestWorkflowsEnforceRolesAndThePolicy(t *testing.T) {
	withJobs(t, func(_ *testing.T, _ *node.Node, expect func(string, string, int, string)) {
		for _, asMessage := range []string{"", "&durable"} {
			expect("POST /v1/call/job.Start?key=us-1"+asMessage, "1", 403, "policy")
			for _, method := range []string{"Retry", "Journal", "Wake", "Schedule", "Tick", "StartChild", "Resolve", "Emit", "Probe"} {
				expect(fmt.Sprintf("POST /v1/call/job.%s?key=eu-%[1]s%s", method, asMessage), "", 403, "requires the role admin")
			}
		}
	})
}
