//go:build process && linux

package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// Chromium sends neither Origin nor Sec-Fetch-Site to 0.0.0.0, which reaches the node on loopback.
func TestVisitingAPageDoesNotEraseTheStore(t *testing.T) {
	c := newShop(t)
	app := httptest.NewServer(http.HandlerFunc(serveNotes))
	t.Cleanup(app.Close)
	n := c.Add("--app", app.URL, "--entity", "note", "--store", "builtin", "--store-replicas", "1", "--data-dir", t.TempDir())
	c.AwaitConverged()
	c.InitStore()
	for i := range 50 {
		c.writeNote(fmt.Sprint("note-", i), "1")
	}

	restore := strings.Replace(n.URL, "127.0.0.1", "0.0.0.0", 1) + "/v1/stream/mesh.StoreRestore?peer=" + n.Name +
		"&message=" + url.QueryEscape(`{"options":{"replace":true,"foreign":true}}`)
	page := httptest.NewServer(http.RedirectHandler(restore, http.StatusFound))
	t.Cleanup(page.Close)
	b := newTab(t, page.URL)
	b.do(chromedp.Navigate(page.URL))

	if got := strings.Count(n.MustRun("entity list note"), "note-"); got != 50 {
		t.Errorf("%d of 50 notes are left", got)
	}
	n.MustRun("health --ready")
	b.shows("body", "a GET cannot start an operator's method")
}
