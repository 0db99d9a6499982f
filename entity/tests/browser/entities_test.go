//go:build process && linux

package browser

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

const (
	secretSuffix = "-0123456789abcdef" // a role's token is its name with this suffix
	oddKey       = "eu/żółć 100%"
)

// serveNotes is an app with the kind note. Write stores and publishes its request, and sets a timer.
func serveNotes(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if r.Method == http.MethodGet {
		fmt.Fprint(w, `{"kinds":[{"name":"note","methods":[{"name":"Write","timeout":"2m"},{"name":"Check","query":true,"request_schema":`+orderSchema+`}]},`+
			`{"name":"room","methods":[{"name":"Pin","participants":[{"field":"notes","kind":"note"}]}]}]}`)
		return
	}
	var call struct{ Request json.RawMessage }
	_ = json.NewDecoder(r.Body).Decode(&call)
	if strings.HasSuffix(r.URL.Path, "Check") {
		checkOrder(w, string(call.Request))
		return
	}
	if strings.HasSuffix(r.URL.Path, "IndexState") {
		http.NotFound(w, r)
		return
	}
	if strings.HasSuffix(r.URL.Path, "Pin") {
		fmt.Fprint(w, `{"state":1}`)
		return
	}
	fmt.Fprintf(w, `{"state":%s,"publish":[%[1]s],"timers":[{"name":"remind","every":"1h","method":"Write"}]}`, call.Request)
}

// startNotes starts one node with a store, the app serveNotes, and a token for each role.
func startNotes(t *testing.T) *shop {
	c := newShop(t)
	app := httptest.NewServer(http.HandlerFunc(serveNotes))
	t.Cleanup(app.Close)
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, fmt.Appendf(nil, "read r read%s\ncall c call%[1]s\nadmin a admin%[1]s\n", secretSuffix), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Add("--http-token", "@"+tokens, "--app", app.URL, "--entity", "note", "--store", "builtin", "--store-replicas", "1", "--data-dir", t.TempDir())
	c.AwaitConverged()
	c.InitStore()
	return c
}

func (c *shop) writeNote(key, state string) {
	c.T.Helper()
	if got := c.status("POST", c.Node(0).URL+"/v1/call/note.Write?key="+url.QueryEscape(key), state, "Authorization", "Bearer call"+secretSuffix); got != 200 {
		c.T.Fatalf("note.Write: status %d", got)
	}
}

// shows waits until the first element that a selector finds contains a text.
func (b *tab) shows(selector, want string) {
	b.t.Helper()
	b.until(selector+" to show "+want, fmt.Sprintf(`document.querySelector(%q)?.innerText.includes(%q)`, selector, want))
}

func TestTransactions(t *testing.T) {
	c := startNotes(t)
	b := newTab(t, c.Node(0).URL)
	b.do(chromedp.Navigate(b.origin))
	eval[bool](b, fmt.Sprintf(`sessionStorage.setItem('meshnode-token', %q), true`, "call"+secretSuffix))
	b.open("entities?kind=room", 1280, 860, "light")
	b.shows("[data-entity-kind=room]", "Participants of Pin: notes (note)")
	if got := c.status("POST", c.Node(0).URL+"/v1/call/room.Pin?key=k", `{"notes":["a"]}`, "Authorization", "Bearer call"+secretSuffix); got != 200 {
		t.Fatalf("room.Pin: status %d", got)
	}
	b.until("a rate of transactions", `document.querySelector('[data-transactions] td').innerText > 0`)
	checkViews(t, b, "transactions-", screens[1:3], map[string]string{"entities?kind=room": "[data-transactions]"})
}

func TestEntities(t *testing.T) {
	c := startNotes(t)
	for i := range 51 {
		c.writeNote(fmt.Sprintf("user-%02d", i), "1")
	}
	c.writeNote(oddKey, `{"state":"a,\"}","id":18446744073709551615,"tags":[],"lines":[{"text":"`+injection+`"}]}`)
	b := newTab(t, c.Node(0).URL)
	b.do(chromedp.Navigate(b.origin))
	openAs := func(role, view string) {
		eval[bool](b, fmt.Sprintf(`sessionStorage.setItem('meshnode-token', %q), true`, role+secretSuffix))
		b.open(view, 1280, 860, "light")
	}
	odd := "entities?kind=note&key=" + url.QueryEscape(oddKey)
	openAs("read", "entities")
	b.shows("main", "52 active")
	b.shows("main", "Listing keys requires the role call")
	openAs("call", odd)
	b.shows("[data-entity]", "Reading the state requires the role admin")
	b.shows("[data-events]", "live")

	openAs("admin", "entities")
	b.shows("tbody", "user-48")
	checkViews(t, b, "keys-", screens[1:3], map[string]string{"entities": "[data-key]"})
	b.do(chromedp.Click(".pages button:nth-child(2)"))
	b.shows("tbody tr", "user-49")
	b.do(chromedp.Click("input[type=search]"), chromedp.KeyEvent("eu/"))
	b.shows("tbody tr", oddKey)
	b.do(chromedp.Click("tbody a"))
	b.shows(".value", `"state": "a,\"}",`+"\n"+`  "id": 18446744073709551615,`)
	b.shows(".value", injection)
	b.shows("[data-events]", "live")

	c.writeNote(oddKey, `{"id":9007199254740993}`)
	b.shows("[data-events] li", `{"id":9007199254740993}`)
	b.shows(".value", `"id": 9007199254740993`)
	checkViews(t, b, "entity-", screens[:3], map[string]string{odd: "[data-timer]"})
	callFromForm(b, odd)
	deleteEntity(b)
	b.checkRequests()
}

// deleteEntity deletes the timer of the entity that the tab shows, and then the entity.
func deleteEntity(b *tab) {
	const button = "[data-entity] header .danger"
	b.do(chromedp.Click(button), chromedp.WaitVisible("dialog"), chromedp.KeyEvent(kb.Escape), chromedp.WaitNotPresent("dialog"))
	b.do(chromedp.Click("[data-timer] button"), chromedp.WaitVisible("dialog"), chromedp.Click("dialog .danger"))
	b.shows("[data-entity]", "It has no timers")
	if got := b.text(".value"); !strings.Contains(got, "9007199254740993") {
		b.t.Errorf("the state after deleting a timer: %s", got)
	}
	b.do(chromedp.Click(button), chromedp.WaitVisible("dialog"), chromedp.Click("dialog .danger"))
	b.shows("[data-entity]", "has no entity with this key")
	b.shows("[data-events] li", "the entity was deleted")
}

// noKinds checks the view in a cluster whose app serves only plain methods.
func noKinds(_ *testing.T, _ *shop, b *tab) {
	b.show("entities", 1280, 860, "light")
	b.shows("main", "No node hosts entities")
}
