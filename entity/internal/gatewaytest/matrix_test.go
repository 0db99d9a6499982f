package gatewaytest

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/node"
)

// The matrix tries each way to reach one file, as each kind of caller, under the policy alone and under Authorize alone.
const (
	guarded = "acme/plan"
	toPlan  = `{"To":"acme/plan"}`
)

// way is a row of the matrix. try returns the status, and the text of a page. own is the key of a file of the caller.
type way struct {
	through string // a route's id, or "socket" and an operation
	name    string
	try     func(v visitor, own string) (status int, page string)
}

func ways() []way {
	call := func(name, method, parameters string, headers ...string) way {
		return way{"call", name, func(v visitor, _ string) (int, string) {
			return v.post(method, guarded+parameters, "", headers...).StatusCode, ""
		}}
	}
	link := func(name, method string) way {
		return way{"call", name, func(v visitor, own string) (int, string) { return v.post(method, own, toPlan).StatusCode, "" }}
	}
	page := func(name, query string) way {
		return way{"listEntities", name, func(v visitor, _ string) (int, string) {
			a := v.request("GET", "/v1/entities/file?"+query, "")
			return a.StatusCode, a.Text
		}}
	}
	events := func(name, query string) way {
		return way{"subscribe", name, func(v visitor, _ string) (int, string) { return v.openEvents(guarded, query), "" }}
	}
	line := func(operation, name, text string) way {
		return way{"socket " + operation, name, func(v visitor, own string) (int, string) {
			return v.exchange(strings.NewReplacer("KEY", guarded, "OWN", own).Replace(text)), ""
		}}
	}
	return []way{
		call("method", "file.Edit", ""),
		call("method with an idempotency key", "file.Edit", "", "Idempotency-Key", "once"),
		call("streamed method", "file.Edit", "", "Accept", "text/event-stream"),
		call("message", "file.Edit", "&durable"),
		call("query", "file.Get", ""),
		link("participant of a method", "file.Touch"),
		link("participant of a query", "file.Peek"),
		link("query as the caller", "file.Forward"),
		page("listing", "prefix=acme/p"),
		page("find", "index=title&key_prefix=acme/p"),
		page("find with a query", "index=title&key_prefix=acme/p&query=Get"),
		events("events", ""),
		events("presence", "?presence=1"),
		line("call", "method", `{"id":1,"call":{"method":"file.Edit","key":"KEY"}}`),
		line("call", "streamed method", `{"id":1,"call":{"method":"file.Edit","key":"KEY","stream":true}}`),
		line("call", "query", `{"id":1,"call":{"method":"file.Get","key":"KEY"}}`),
		line("call", "participant", `{"id":1,"call":{"method":"file.Touch","key":"OWN","request":{"To":"KEY"}}}`),
		line("call", "message", `{"id":1,"call":{"method":"file.Edit","key":"KEY","params":{"durable":""}}}`),
		line("watch", "query", watchText(1, "file.Get", "KEY", "{}")),
		line("watch", "participant", watchText(1, "file.Peek", "OWN", `{"To":"KEY"}`)),
		{"watch", "query", func(v visitor, _ string) (int, string) {
			status, _ := v.openWatch("file.Get", guarded, "")
			return status, ""
		}},
		{"watch", "page", func(v visitor, own string) (int, string) {
			return v.openWatch("file.FindStates", own, `{"index":"title","key_prefix":"acme/p","query":"Get"}`)
		}},
		line("subscribe", "events", subscribeText("KEY")),
		line("presence", "presence", `{"id":1,"subscribe":{"kind":"file","key":"KEY","presence":1}}`),
	}
}

// exchange opens a socket, and returns the status of the answer to a line.
func (v visitor) exchange(line string) int {
	socket := v.OpenSocket().Send(testgateway.HelloLine(v.token))
	defer func() { _ = socket.CloseNow() }()
	text := socket.Next()
	if strings.HasPrefix(text, `{"hello"`) {
		text = socket.Send(line).Next()
	}
	return v.statusOf(text)
}

func (v visitor) statusOf(text string) int {
	var answer struct {
		Error  struct{ Status int }
		Update struct{ Error struct{ Status int } }
	}
	if err := json.Unmarshal([]byte(text), &answer); err != nil {
		v.T.Fatal(text)
	}
	return max(answer.Error.Status, answer.Update.Error.Status, 200)
}

func TestMatrixHasARowForEachRouteAndOperation(t *testing.T) {
	reachNoEntity := []string{"getLiveness", "getReadiness", "connect", "socket hello", "socket token", "socket ping", "socket id", "socket cancel", "socket sync", "socket ack"}
	var entrances []string
	for _, rt := range testgateway.Idle(t).Inspect().Routes {
		if rt.ForUsers {
			entrances = append(entrances, rt.ID)
		}
	}
	fields := regexp.MustCompile(`(?s)type clientLine struct .*?\n}`).FindString(string(testgateway.Must(os.ReadFile("../../../gateway/internal/socket/read.go"))))
	for _, tag := range regexp.MustCompile(`json:"(\w+)`).FindAllStringSubmatch(fields, -1) {
		entrances = append(entrances, "socket "+tag[1])
	}

	covered := reachNoEntity
	for _, w := range ways() {
		covered = append(covered, w.through)
	}
	slices.Sort(entrances)
	if slices.Sort(covered); !slices.Equal(slices.Compact(covered), entrances) {
		t.Errorf("users can enter through %q, but ways has rows for %q", entrances, covered)
	}
}

func TestEveryWayToAnEntityIsGuarded(t *testing.T) {
	byTenant := node.Rule{Users: true, Send: true, Methods: slices.Concat(fileReads, fileWrites), Keys: []string{"{app_metadata.org}/*"}}
	for guard, cfg := range map[string]filesConfig{"policy": {rules: []node.Rule{byTenant}}, "Authorize": openToUsers()} {
		t.Run(guard, func(t *testing.T) {
			runFiles(t, cfg, func(_ *testing.T, f *files) {
				f.put(guarded, "merger", "ann", "rob")
				f.put(guarded, "merger", "ann")
				f.checkRows(cfg, "anonymous", visitor{files: f}, "nobody", false)
				f.checkRows(cfg, "another tenant", f.signIn("eve", "evil"), "evil", false)
				f.checkRows(cfg, "a removed member", f.signIn("rob", "solo"), "solo", false) // The provider has changed the claim too.
				f.checkRows(cfg, "a member", f.signIn("ann", "acme"), "acme", true)
			})
		})
	}
}

func (f *files) checkRows(cfg filesConfig, caller string, v visitor, org string, admitted bool) {
	own := org + "/own"
	f.put(own, "own", "*")
	effects := func() string {
		time.Sleep(200 * time.Millisecond) // for the delivery of a message
		_, stored := f.stored()
		if cfg.authorize {
			return fmt.Sprint(f.runs.Load(), stored)
		}
		return fmt.Sprint(f.runs.Load(), stored, f.total("meshnode_loans_total"), f.total("meshnode_transaction_runs_total"))
	}
	for _, w := range ways() {
		before := effects()
		status, page := w.try(v, own)
		reached := status == 200 && (page == "" || strings.Contains(page, guarded))
		refused := status == 401 || status == 403 || status == 200 && strings.Contains(page, `"entities":[],"next":""`)
		if admitted && !reached || !admitted && !refused {
			f.T.Errorf("%s, %s, %s: %d %s", caller, w.through, w.name, status, page)
		}
		if !admitted && effects() != before {
			f.T.Errorf("%s, %s, %s: it has run a handler, taken a loan or stored something", caller, w.through, w.name)
		}
	}

	for _, rt := range testgateway.Idle(f.T.(*testing.T)).Inspect().Routes {
		if rt.ForUsers {
			continue
		}
		if a := f.Send(rt.Methods[0], f.private+rt.Path, "", "Authorization", "Bearer "+v.token); a.StatusCode != 401 && a.StatusCode != 403 {
			f.T.Errorf("%s, %s: %d", caller, rt.Path, a.StatusCode)
		}
	}
}
