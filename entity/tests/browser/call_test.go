//go:build process && linux

package browser

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/chromedp/chromedp"
)

// orderSchema has the usual types, then recursion, a cycle, and nonsense.
const orderSchema = `{"type":"object","required":["name"],"$defs":{"To":{"properties":{"city":{"type":"string"}}}},"properties":{
	"name":{"type":"string","description":"<b>Who</b> orders."},"id":{"type":"integer","default":1},"size":{"enum":["small","large"]},
	"gift":{"type":"boolean"},"items":{"type":"array"},"to":{"anyOf":[{"$ref":"#/$defs/To"},{"type":"null"}]},
	"next":{"$ref":"#"},"loop":{"$ref":"#/properties/loop"},"__proto__":{"type":{},"enum":1,"description":{},"anyOf":[null]}}}`

// checkOrder replies with the text of its request, unless that has a quantity of 0.
func checkOrder(w http.ResponseWriter, request string) {
	if strings.Contains(request, `"qty":0`) {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"detail":"request.items[0].qty: too few","data":{"issues":[{"path":["items",0,"qty"],"message":"too few"}]}}`)
		return
	}
	fmt.Fprintf(w, `{"reply":%q}`, strings.ReplaceAll(request, `"`, "'"))
}

// fill sets the value of an input, and waits for the redraw.
func (b *tab) fill(selector, text string) {
	eval[bool](b, fmt.Sprintf(`{
		const input = document.querySelector(%q)
		input.value = %q
		for (const name of ['input', 'change']) input.dispatchEvent(new Event(name))
		new Promise((done) => setTimeout(done, 0, true))
	}`, selector, text))
}

// callFromForm calls the methods of the entity that the tab shows.
func callFromForm(b *tab, view string) {
	const items = "[data-field=items]"
	submit := func(selector, text string) {
		b.fill(selector, text)
		b.do(chromedp.Click(".call .primary"))
	}
	b.show(view, 1280, 860, "light")
	b.shows(".call header", "Check (query)")
	b.shows("[data-field=name]", "<b>Who</b>")
	b.fill("[data-field=name] input", "7")
	b.fill("[data-field=id] input", "9007199254740993")
	b.fill("[data-field=gift] select", "false")
	submit(items+" input", `1,"size":2`)
	b.shows(items, "not valid JSON")
	submit(items+" input", `[{"qty":0}]`)
	b.shows(items, "[0].qty: too few")
	b.shows(".call .problem", "status 400: request.items[0].qty")
	b.picture("LAYOUTS", "call-form.png")
	submit(items+" input", "")
	b.shows(".call .value", "{'name':'7','id':9007199254740993,'gift':false}")
	submit("[data-field='to.city'] input", "Oslo")
	b.shows(".call .value", "'to':{'city':'Oslo'}}")

	b.do(chromedp.Click(".call .primary + button"))
	b.until("the request as JSON", `document.querySelector('.call textarea')?.value.includes('"Oslo"')`)
	submit(".call textarea", "")
	b.shows(".call .value", `"null"`)
	b.fill(".call header select", "Write")
	submit(".call textarea", `{"edited":9007199254740993}`)
	b.shows("[data-entity] .value", "edited")
}
