package gatewaytest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// withJobs serves the workflow job, which returns the signal "go". The test's requests have the role call, may use the ids
// that start with "eu-", and enter at a node that does not know the workflow.
func withJobs(t *testing.T, test func(t *testing.T, entry *node.Node, expect func(request, body string, status int, want string))) {
	testcluster.Run(t, func(t *testing.T) {
		h, shared := testgateway.New(t, 0, gateway.Config{}), store.NewMemory()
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
		url := h.Serve(gateway.New(entry, gateway.Config{Access: gateway.Access{Tokens: []gateway.Token{{Name: "shop", Role: rpc.RoleCall, Secret: "shop"}}}}))
		h.Agree()
		time.Sleep(time.Second) // until the nodes have read the store's clock
		test(t, entry, func(request, body string, status int, want string) {
			t.Helper()
			method, path, _ := strings.Cut(request, " ")
			if got := h.Send(method, url+path, body, "Authorization", "Bearer shop"); got.StatusCode != status || !strings.Contains(got.Text, want) {
				t.Errorf("%s: %d %.500s; want %d and %s", request, got.StatusCode, got.Text, status, want)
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
		for _, schema := range []string{"Start.request", "Start.reply", "Result.reply", "Signal.request", "Status.reply", "Retry.request", "Inbox.reply"} {
			expect("GET /v1/openapi.json", "", 200, "#/components/schemas/job."+schema)
		}
	})
}

func TestStartCanWaitForTheResult(t *testing.T) {
	withJobs(t, func(_ *testing.T, _ *node.Node, expect func(string, string, int, string)) {
		expect("POST /v1/call/job.Start?key=us-1&wait", "1", 403, "policy")
		expect("POST /v1/call/job.Signal?key=eu-1&wait", "1", 400, "wait applies")
		expect("POST /v1/call/job.Start?key=eu-1&wait&durable", "1", 400, "wait applies")
		expect("POST /v1/call/job.Start?key=eu-1&wait&timeout=1s", "1", 504, "ask again")
		time.AfterFunc(10*time.Second, func() { expect("POST /v1/call/job.Signal?key=eu-1", `{"name":"go","value":"tea"}`, 200, "") })
		expect("POST /v1/call/job.Start?key=eu-1&wait", "1", 200, `"tea"`)
		time.Sleep(time.Second)
	})
}

func TestWorkflowsEnforceRolesAndThePolicy(t *testing.T) {
	withJobs(t, func(_ *testing.T, _ *node.Node, expect func(string, string, int, string)) {
		for _, asMessage := range []string{"", "&durable"} {
			expect("POST /v1/call/job.Start?key=us-1"+asMessage, "1", 403, "policy")
			for _, method := range []string{"Retry", "Journal", "Inbox", "Wake", "Schedule", "Tick", "StartChild", "CancelChild", "Resolve", "Emit", "Probe"} {
				expect(fmt.Sprintf("POST /v1/call/job.%s?key=eu-%[1]s%s", method, asMessage), "", 403, "requires the role admin")
			}
		}
	})
}

// newUserJobs serves the workflow job to users, who may start only the run that has their name. Its result is bytes if
// the signal "go" is true, and otherwise a string with the same JSON.
func newUserJobs(t *testing.T) *testgateway.Harness {
	h := testgateway.New(t, 1, gateway.Config{})
	n := h.Members[0]
	workflow.New[int, any]("job").Handle(entity.NewHost(n, entity.WithStore(store.NewMemory())), func(run *workflow.Run, input int) (any, error) {
		run.SetProgress(map[string]int{"done": input})
		binary, _, err := workflow.Signal[bool](run, "go")
		if binary {
			return []byte("tea"), err
		}
		return "dGVh", err
	})
	testgateway.Must(0, n.SetPolicy(
		node.Rule{Users: true, Methods: []string{"job.Start"}, Keys: []string{"{sub}"}},
		node.Rule{Users: true, Methods: []string{"job.Signal", "job.Status", "job.Result"}, Keys: []string{"*"}, Signals: []string{"*"}},
	))
	h.URLs[0] = h.Serve(gateway.New(n, gateway.Config{Access: gateway.Access{JWT: gateway.JWT{Dev: true}}}))
	time.Sleep(2 * time.Second) // until the node has read the store's clock
	return h
}

func TestUsersStartARunBySignalOnlyIfTheyMayCallStart(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newUserJobs(t)
		expect := func(user, method, body string, status int, want string) {
			t.Helper()
			got := h.Send("POST", h.URLs[0]+"/v1/call/job."+method+"?key=al", body, testgateway.SignedIn(user)...)
			if got.StatusCode != status || !strings.Contains(got.Text, want) {
				t.Errorf("%s by %s: %d %s; want %d and %s", method, user, got.StatusCode, got.Text, status, want)
			}
			time.Sleep(time.Second)
		}
		const starting = `{"name":"note","start":{"input":3}}`
		expect("bo", "Signal", starting, 403, "")
		expect("bo", "Status", "", 404, "")
		expect("al", "Signal", starting, 200, `"running"`)
		expect("bo", "Signal", `{"name":"note"}`, 200, "")
		expect("al", "Status", "", 200, `"progress":{"done":3}`)
	})
}

func TestOnlyABinaryResultIsMarkedAsBytes(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newUserJobs(t)
		for _, c := range []struct{ user, binary, header, answer string }{
			{"al", "true", "bytes", `"reply":"dGVh".*"bytes":true`},
			{"bo", "false", "", `"reply":"dGVh"(,"query":true)?}`},
		} {
			url := h.URLs[0] + "/v1/call/job."
			h.Send("POST", url+"Signal?key="+c.user, `{"name":"go","start":{},"value":`+c.binary+`}`, testgateway.SignedIn(c.user)...)
			got := h.Send("POST", url+"Result?key="+c.user, "", testgateway.SignedIn(c.user)...)
			if header := got.Header.Get("Mesh-Reply"); header != c.header || !strings.Contains(got.Text, `"dGVh"`) {
				t.Errorf("%s with Mesh-Reply %q; want %q", got.Text, header, c.header)
			}
			socket := h.Greet(testgateway.DevToken(object{"sub": c.user}))
			socket.Send(`{"id":1,"call":{"method":"job.Result","key":"` + c.user + `"}}`).Want(c.answer)
		}
	})
}
