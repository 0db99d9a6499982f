//go:build process && linux

package browser

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// Each view warns of an overload, and leads to the figures of each kind.
func TestOverload(t *testing.T) {
	s := httptest.NewServer(manyHandler(t, 3, 0))
	t.Cleanup(s.Close)
	b := newTab(t, s.URL)
	b.open("cluster", 1280, 860, "light")
	b.shows("[data-overload]", "Calls to cart are being shed. Messages to confirmation-mail are over a minute late.")
	b.do(chromedp.Click("[data-overload] a"), chromedp.WaitVisible("[data-load]"))
	for kind, want := range map[string]string{
		"cart":              "cart 1,200 1.9 s 310 0 0",
		"confirmation-mail": "confirmation-mail 0 – 0 96 12 waiting 10,000+ 3m old",
	} {
		row := b.text("[data-load=" + kind + "]")
		if got := strings.Join(strings.Fields(row), " "); got != want {
			t.Errorf("the row is %q, want %q", got, want)
		}
	}
	b.checkRequests()
}
