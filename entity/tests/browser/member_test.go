//go:build process && linux

package browser

import (
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// maintainMember drains, uncordons and reweights a member, and looks at the hot keys.
func maintainMember(_ *testing.T, _ *shop, b *tab) {
	const row = `[data-member="node-4"]` // a voter would need a spare
	open := func() { b.do(chromedp.Click(row+" button"), chromedp.WaitVisible("dialog.member")) }
	b.show("cluster", 1280, 860, "light")
	for _, state := range []string{"cordoned", "serving"} {
		open()
		b.shows("dialog", "meshnode ")
		b.picture("LAYOUTS", "member-dialog.png")
		b.do(chromedp.Click("dialog .danger"), chromedp.WaitNotPresent("dialog.member"))
		b.shows(row+" .state", state)
	}
	open()
	b.do(chromedp.Focus("dialog input"), chromedp.KeyEvent(kb.End+".25"+kb.Enter), chromedp.WaitNotPresent("dialog.member"))
	b.shows(row+" .number", ".25")
	b.show("traffic", 1280, 860, "light")
	b.shows("[data-hot-key]", "node-")
}
