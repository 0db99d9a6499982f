package gatewaytest

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestRemovedMemberGetsNoFurtherEvent(t *testing.T) {
	for _, inMemory := range []bool{false, true} {
		cfg := openToUsers()
		cfg.inMemory = inMemory
		runFiles(t, cfg, func(t *testing.T, f *files) {
			for _, event := range []string{"removed", ""} {
				f.put("k", "", "ann", "rob")
				ann, rob := f.signIn("ann", "").follow("k"), f.signIn("rob", "").follow("k")
				asked := f.asked.Load()
				testgateway.Must(f.say.Call(t.Context(), f.Members[0], "k", new("hello")))
				ann.Want("hello", "hello")
				rob.Want("hello", "hello")
				if f.asked.Load() != asked {
					t.Error("Authorize has run for a commit that has changed nothing")
				}

				f.put("k", event, "ann")
				testgateway.Must(f.say.Call(t.Context(), f.Members[0], "k", new("later")))
				rob.Want(`"status":403`)
				ann.Want("removed|later", "later")
			}
		})
	}
}

func TestRemovalFromAnotherEntityEndsSubscriptionWithinFiveSeconds(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		f.put("folder", "", "rob")
		testgateway.Must(f.set.Call(t.Context(), f.Members[0], "k", &file{Folder: "folder"}))
		rob := f.signIn("rob", "").follow("k")
		f.put("folder", "")
		removed := time.Now()
		if rob.Want(`"status":403`); time.Since(removed) > 5*time.Second {
			t.Errorf("it has ended after %v", time.Since(removed))
		}
	})
}

func TestAuthorizeSeesCreationAndTransaction(t *testing.T) {
	runFiles(t, openToUsers(), func(_ *testing.T, f *files) {
		eve := f.signIn("eve", "")
		eve.want(403, "Authorize", eve.post("file.Edit", "new", "1"))
		eve.want(200, "", eve.post("file.Edit", "new", "0"))
		eve.want(403, "Authorize", eve.post("file.Edit", "new", "0"))

		f.put("own", "", "eve")
		f.put(guarded, "", "file.Touch/Edit")
		eve.want(200, "", eve.post("file.Touch", "own", toPlan))
		eve.want(403, "Authorize", eve.post("file.Peek", "own", toPlan))
		eve.want(403, "Authorize", eve.post("file.Edit", guarded, ""))
	})
}

func TestPagesAndCursorsRevealNoRefusedEntity(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		for i := range 1600 {
			f.put(fmt.Sprint("b-secret", i), "b-secret")
		}
		f.put("e-secret", "e-secret")
		for _, key := range []string{"a", "c", "d"} {
			f.put(key, key, "eve")
		}
		eve := f.signIn("eve", "")
		for _, query := range []string{"from=", "index=title&query=Get&cursor="} {
			var seen []string
			sealed := 0
			for next := ""; next != "" || seen == nil; {
				a := eve.request("GET", "/v1/entities/file?limit=1&"+query+url.QueryEscape(next), "")
				page := testgateway.Decoded[struct {
					Entities []struct{ Key string }
					Next     string
				}](t, a)
				const encoded = "Yi1zZWNy" // "b-secr", as a plain cursor has it
				if strings.Contains(a.Text, "secret") || strings.Contains(a.Text, encoded) {
					t.Errorf("a page has %s", a.Text)
				}
				seen = append(seen, fmt.Sprint(page.Entities))
				next = page.Next
				if strings.HasPrefix(next, "mesh-sealed-") {
					sealed++
					eve.want(412, "another search", eve.request("GET", "/v1/entities/file?index=title&to=c&cursor="+next, ""))
				}
			}
			if got := strings.ReplaceAll(strings.Join(seen, ""), "[]", ""); got != "[{a}][{c}][{d}]" || sealed == 0 {
				t.Errorf("%s: the pages are %s, with %d sealed cursors", query, got, sealed)
			}
		}
		eve.want(200, `"result":{`, eve.request("GET", "/v1/entities/file?index=title&equals=a&query=Get", ""))
		eve.want(400, "no query", eve.request("GET", "/v1/entities/file?index=title&query=Edit", ""))

		page := testgateway.Must(f.byTitle.Find(t.Context(), f.Members[1], entity.Filter[string]{Prefix: "e", Query: f.get}))
		if got := testgateway.Must(f.get.ResultOf(page.Entities[0].Result)); got.Title != "e-secret" {
			t.Errorf("a member of the cluster finds %+v", got)
		}
	})
}

func TestInternalMethodIsClosedToUsersAndBackends(t *testing.T) {
	cfg := openToUsers()
	cfg.rules = append(cfg.rules, node.Rule{Callers: []string{"*"}, Methods: []string{"*"}})
	runFiles(t, cfg, func(t *testing.T, f *files) {
		f.put("k", "", "ann")
		ann := f.signIn("ann", "")
		for _, rest := range []string{"k", "k&durable"} {
			ann.want(403, "internal", ann.post("file.Set", rest, "{}"))
			ann.want(403, "internal", f.Send("POST", f.private+"/v1/call/file.Set?key="+rest, "", testgateway.BearerOf(rpc.RoleCall)...))
		}
		testgateway.Must(f.set.Call(t.Context(), f.Members[0], "k", nil, rpc.OnBehalf(rpc.Identity{Name: "app@a", Role: rpc.RoleCall})))
	})
}

func TestUsersNeitherForceCancelNorForgeSignals(t *testing.T) {
	runFiles(t, openToUsers(), func(_ *testing.T, f *files) {
		eve := f.signIn("eve", "")
		eve.want(200, "", eve.post("review.Start", "r", `"mine"`))
		for _, rest := range []string{"r", "r&durable"} {
			eve.want(403, "among its signals", eve.post("review.Signal", rest, `{"name":"approved"}`))
			eve.want(403, "role admin", eve.post("review.Cancel", rest, `{"force":true}`))
			eve.want(200, "", eve.post("review.Signal", rest, `{"name":"comment"}`))
		}
		eve.want(200, "", eve.post("review.Cancel", "r", ""))
	})
}

func TestAnonymousCallersOnlyReadAndAreLimitedPerAddress(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		f.put("k", "open", "*")
		nobody, eve := visitor{files: f}, f.signIn("eve", "")
		nobody.want(200, "open", nobody.post("file.Get", "k", ""))
		nobody.follow("k")
		for _, method := range []string{"file.Say", "cart.Add"} { // The rule names them by mistake.
			nobody.want(401, "token", nobody.post(method, "k", ""))
			eve.want(403, "not a query", eve.post(method, "k", ""))
		}
		nobody.want(401, "token", nobody.post("file.Get", "k&durable", ""))
		if status := nobody.openEvents("k", "?presence=1"); status != 403 {
			t.Errorf("presence: %d", status)
		}

		limited := false
		for i := 0; i < 1000 && !limited; i++ {
			limited = nobody.post("file.Get", "k", "", "X-Forwarded-For", fmt.Sprintf("198.51.100.%d, 2001:db8::%x", i%256, i)).StatusCode == 429
		}
		if !limited {
			t.Error("one network has escaped the rate limit")
		}
		nobody.want(200, "", nobody.post("file.Get", "k", "", "X-Forwarded-For", "192.0.2.1"))
	})
}

func TestMisspelledRuleIsLogged(t *testing.T) {
	cfg := filesConfig{rules: []node.Rule{{Users: true, Methods: []string{"file.Get", "file.WatchEvents", "cart.Add", "file.Gte", "flie.Get"}, Keys: []string{"*"}}}}
	runFiles(t, cfg, func(t *testing.T, f *files) {
		testkit.Eventually(t, time.Minute, "the warnings", func() bool { return strings.Contains(f.Log("a").String(), "no member serves flie") })
		time.Sleep(10 * time.Second)
		if log := f.Log("a").String(); strings.Count(log, "the access policy names") != 2 || !strings.Contains(log, "file.Gte") {
			t.Errorf("the log has %s", log)
		}
	})
}

func TestAuthorizeCanQueryAParticipant(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		f.put("folder", "", "ann")
		testgateway.Must(f.set.Call(t.Context(), f.Members[0], "k", &file{Folder: "folder"}))
		ann := f.signIn("ann", "")
		ann.want(200, "", ann.post("file.Touch", "k", `{"To":"folder"}`))
		ann.want(200, "", ann.post("file.Touch", "folder", `{"To":"k"}`))
	})
}

func TestHandlerCannotActForANode(t *testing.T) {
	runFiles(t, openToUsers(), func(t *testing.T, f *files) {
		_, err := rpc.NewMethod[fileLink, file]("file.Forward").Call(t.Context(), f.Members[0], &fileLink{To: "other"}, rpc.Key("k"))
		if rpc.CodeOf(err) != rpc.PermissionDenied || !strings.Contains(err.Error(), "AsCaller") {
			t.Errorf("got %v; want a denial that names AsCaller", err)
		}
	})
}

func TestAnonymousQueryIsUnavailableWhileNobodyServesIt(t *testing.T) {
	runFiles(t, filesConfig{rules: []node.Rule{{Anonymous: true, Methods: []string{"absent.Get"}, Keys: []string{"*"}}}}, func(_ *testing.T, f *files) {
		nobody := visitor{files: f}
		nobody.want(503, "", nobody.post("absent.Get", "k", ""))
	})
}
