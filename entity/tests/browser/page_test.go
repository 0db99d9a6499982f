//go:build process && linux

package browser

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// tab is a tab of Chromium that shows the console.
type tab struct {
	t      *testing.T
	ctx    context.Context
	origin string

	mu       sync.Mutex
	requests []string // their URLs
	bytes    float64  // transfer size of the page and its assets
	problems []string // errors in the browser's JavaScript console
}

// newTab starts Chromium with an empty profile.
func newTab(t *testing.T, origin string) *tab {
	t.Helper()
	program := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if at, err := exec.LookPath(name); err == nil && program == "" {
			program = at
		}
	}
	if program == "" {
		t.Fatal("no chromium on the PATH; Debian's package is called chromium")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(program), chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.Flag("hide-scrollbars", true))
	if os.Geteuid() == 0 { // Chromium has no sandbox for root
		options = append(options, chromedp.NoSandbox)
	}
	browser, end := chromedp.NewExecAllocator(t.Context(), options...)
	t.Cleanup(end)
	ctx, end := chromedp.NewContext(browser)
	t.Cleanup(end)
	if err := chromedp.Do(ctx, chromedp.Navigate("about:blank")); err != nil { // the browser lives as long as the context of the first action
		t.Fatal(err)
	}
	b := &tab{t: t, ctx: ctx, origin: origin}
	if err := chromedp.Listen(ctx, b.note); err != nil {
		t.Fatal(err)
	}
	return b
}

// note records a network or error event of the page.
func (b *tab) note(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		b.requests = append(b.requests, e.Request.URL)
	case *network.EventLoadingFinished:
		b.bytes += e.EncodedDataLength
	case *runtime.EventExceptionThrown:
		text := e.ExceptionDetails.Text
		if e.ExceptionDetails.Exception != nil {
			text += ": " + e.ExceptionDetails.Exception.Description
		}
		b.problems = append(b.problems, text)
	}
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, testkit.Timeout)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		b.t.Fatalf("%v; the page shows:\n%s", err, b.text("body"))
	}
}

// open reloads the page and navigates to a view.
func (b *tab) open(view string, width, height int64, scheme string) {
	b.t.Helper()
	b.do(chromedp.Navigate("about:blank"), chromedp.EmulateViewport(width, height), chromedp.Navigate(b.origin+"/#"+view))
	b.show(view, width, height, scheme)
}

// show sets the viewport and colour scheme, and navigates to a view.
func (b *tab) show(view string, width, height int64, scheme string) {
	b.t.Helper()
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
		b.t.Fatal(err)
	}
	b.do(chromedp.EmulateViewport(width, height))
	name, _, _ := strings.Cut(view, "?")
	b.until("the view "+view, fmt.Sprintf(`(location.hash = %q) && document.querySelector('nav [aria-current]')?.hash == %q && !document.querySelector('.first')`, view, "#"+name))
}

// eval returns the value of an expression, or of a promise.
func eval[T any](b *tab, script string) T {
	b.t.Helper()
	value, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
	if err != nil {
		b.t.Fatal(err)
	}
	return value
}

// until waits until an expression is true, and returns how long that took.
func (b *tab) until(what, script string) time.Duration {
	b.t.Helper()
	return testkit.Eventually(b.t, testkit.Timeout, what, func() bool { return eval[bool](b, "!!("+script+")") })
}

// text returns the text of the first element that a selector finds.
func (b *tab) text(selector string) string {
	b.t.Helper()
	return eval[string](b, fmt.Sprintf(`document.querySelector(%q)?.innerText ?? ''`, selector))
}

// tabTo presses Tab until the focused element's text starts with want.
func (b *tab) tabTo(want string) {
	b.t.Helper()
	for range 20 {
		b.do(chromedp.KeyEvent(kb.Tab))
		at := eval[string](b, `document.activeElement.innerText || document.activeElement.placeholder || ''`)
		if strings.HasPrefix(strings.TrimSpace(at), want) {
			return
		}
	}
	b.t.Fatalf("the tabulator does not lead to %q", want)
}

// picture saves a screenshot in the directory named by the environment variable, if it is set.
func (b *tab) picture(variable, name string) {
	b.t.Helper()
	dir := os.Getenv(variable)
	if dir == "" {
		return
	}
	_, err := chromedp.Call(b.ctx, input.DispatchMouseEvent, input.DispatchMouseEventParams{Type: "mouseMoved"}) // away from all rows
	if err != nil {
		b.t.Fatal(err)
	}
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name), png, 0o644)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// checkRequests fails the test if the page made a cross-origin request or threw an exception.
func (b *tab) checkRequests() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, url := range b.requests {
		if !strings.HasPrefix(url, b.origin+"/") {
			b.t.Errorf("a request to %s", url)
		}
	}
	for _, problem := range b.problems {
		b.t.Error(problem)
	}
	b.t.Logf("%d requests, all to %s", len(b.requests), b.origin)
}
