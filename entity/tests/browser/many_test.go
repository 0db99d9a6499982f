//go:build process && linux

package browser

import (
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const (
	many       = 200
	paintBound = time.Second
	frameBound = 100 * time.Millisecond
	eventRate  = 60 // per second
)

// tries is the number of attempts per measurement. The fastest counts, because load on the machine
// only adds time.
const tries = 3

// TestManyMembers measures the first paint with 200 members, and frame times at a high event rate.
func TestManyMembers(t *testing.T) {
	s := httptest.NewServer(manyHandler(t, many, eventRate))
	t.Cleanup(s.Close)
	b := newTab(t, s.URL)
	script := page.AddScriptToEvaluateOnNewDocumentParams{Source: `const look = () => {
		if (document.querySelector('.figures dd')?.innerText == '200' && document.querySelector('[data-member] .state')) requestAnimationFrame(() => { window.shown = performance.now() })
		else requestAnimationFrame(look)
	}; look()`}
	if _, err := chromedp.Call(b.ctx, page.AddScriptToEvaluateOnNewDocument, script); err != nil {
		t.Fatal(err)
	}
	took := best(t, "ms until 200 members are there", paintBound, func() float64 {
		b.open("cluster", 1280, 860, "light")
		b.until("200 members", "window.shown")
		return eval[float64](b, "window.shown")
	})
	t.Logf("200 members are there after %.0f ms", took)
	b.shows("[data-member=node-3]", "2 app processes")
	for _, view := range []string{"cluster", "events"} {
		b.show(view, 1280, 860, "light")
		longest := best(t, "ms for a frame of "+view, frameBound, func() float64 {
			return eval[float64](b, `new Promise(done => {
				let longest = 0, last = performance.now()
				const end = last + 4000
				const frame = now => {
					longest = Math.max(longest, now - last)
					last = now
					now < end ? requestAnimationFrame(frame) : done(longest)
				}
				requestAnimationFrame(frame)
			})`)
		})
		t.Logf("%s: with %d events in a second, the longest frame takes %.0f ms", view, eventRate, longest)
	}
	b.show("messages", 1280, 860, "light")
	b.until("a page of calls", `document.querySelectorAll('[data-call]').length == 50`)
	b.do(chromedp.Click(".calls + button"))
	b.until("another page", `document.querySelectorAll('[data-call]').length == 100`)
	b.checkRequests()
}

// best repeats a measurement until it meets its target, and returns the smallest value. The target
// applies to an idle machine and is scaled by the current slowdown.
func best(t *testing.T, what string, target time.Duration, measure func() float64) float64 {
	t.Helper()
	least := measure()
	if !testkit.EnforcesTargets() {
		return least
	}
	most := slowdown() * float64(target.Milliseconds())
	for try := 1; try < tries && least > most; try++ {
		least = min(least, measure())
		most = max(most, slowdown()*float64(target.Milliseconds()))
	}
	testkit.TargetAtMost(t, what, least, most)
	return least
}

// slowdown returns the ratio of wall time to CPU time for a busy loop. It is 1 on an idle machine.
func slowdown() float64 {
	began, used := time.Now(), processorTime()
	for time.Since(began) < 300*time.Millisecond {
	}
	return max(float64(time.Since(began))/float64(processorTime()-used), 1)
}

// processorTime returns the processor time that this process has used.
func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
