//go:build process && linux

package browser

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
)

func TestStatesAreShownAsColumnsAndEdited(t *testing.T) {
	c := startNotes(t)
	for i, name := range []string{"alice", "bob", "carol"} {
		c.writeNote(name, fmt.Sprintf(`{"title":"Tea for %s","id":1844674407370955161%d,"done":false,"tags":["home","shop"]}`, name, i))
	}
	b := newTab(t, c.Node(0).URL)
	b.do(chromedp.Navigate(b.origin))
	eval[bool](b, fmt.Sprintf(`sessionStorage.setItem('meshnode-token', %q), true`, "admin"+secretSuffix))
	if got := c.status("POST", c.Node(0).URL+"/v1/migrations/note/start", "", "Authorization", "Bearer admin"+secretSuffix); got != 200 {
		t.Fatalf("starting a migration: status %d", got)
	}
	b.open("entities", 1280, 860, "light")
	b.shows("[data-entity-kind=note]", "3 entities")
	b.shows("[data-jobs]", "Migration of note")
	b.shows(".data thead", "title")
	b.shows("[data-key=bob]", "18446744073709551611")
	checkViews(t, b, "data-", screens[:3], map[string]string{"entities": "[data-key]"})

	b.show("entities?kind=note&key=bob", 1280, 860, "light")
	review := func(from, to string) {
		b.do(chromedp.Click("[data-edit]"), chromedp.WaitVisible(".editor"))
		eval[bool](b, fmt.Sprintf(`(e => (e.value = e.value.replace(%q, %q), e.dispatchEvent(new Event('input'))))(document.querySelector('.editor textarea'))`, from, to))
		b.do(chromedp.Click(".editor .primary"), chromedp.WaitVisible("dialog"))
	}
	review("Tea", "Milk")
	b.shows("dialog", `title: "Tea for bob" → "Milk for bob"`)
	b.picture("LAYOUTS", "edit-review.png")
	b.do(chromedp.Click("dialog .danger"))
	b.shows(".value", "Milk for bob")
	b.shows(".value", "18446744073709551611")

	review("Milk", "Water")
	c.writeNote("bob", `{"title":"concurrent"}`)
	b.shows(".value", "concurrent")
	b.do(chromedp.Click("dialog .danger"))
	b.shows(".editor", "it has changed since you read it")
	checkViews(t, b, "edit-", screens[1:3], map[string]string{"entities?kind=note&key=bob": ".editor"})
	b.checkRequests()
}
