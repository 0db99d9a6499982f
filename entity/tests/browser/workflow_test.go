//go:build process && linux

package browser

import (
	"errors"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startFailedRun serves a run of fn, and waits until it has failed.
func startFailedRun(t *testing.T, fn func(*workflow.Run, string) (int, error)) string {
	n, err := node.New(node.Config{Name: "node-1", Bind: fixture.FreeAddr(t)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	checkout := workflow.New[string, int]("checkout")
	checkout.Handle(entity.NewHost(n, entity.WithStore(store.NewMemory())), fn)
	if err := errors.Join(n.Start(t.Context()), checkout.Start(t.Context(), n, oddKey, injection)); err != nil {
		t.Fatal(err)
	}
	_, _ = checkout.Result(t.Context(), n, oddKey) // waits for the failure
	server := httptest.NewServer(gateway.New(n, gateway.Config{}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestRunsCanBeRetriedSignaledAndCanceled(t *testing.T) {
	var attempts atomic.Int64
	url := startFailedRun(t, func(run *workflow.Run, _ string) (int, error) {
		_, err := workflow.Step(run, "charge", func(*workflow.Attempt) (uint64, error) {
			if attempts.Add(1) <= 2 {
				return 0, errors.New("declined")
			}
			return 1<<64 - 1, nil
		}, workflow.Retries(2, 10*time.Millisecond))
		for err == nil {
			_, _, err = workflow.Signal[string](run, "approved", workflow.Timeout(time.Hour))
		}
		return 0, err
	})
	b := newTab(t, url)
	b.open("runs?status=paused", 1280, 860, "light")
	b.hasTabs(meshTabs + ",Runs,Messages,Store")
	b.shows("[data-runs]", "No run matches")
	b.shows(".statuses", "failed 1")
	b.shows(".statuses", "paused 0")
	checkViews(t, b, "runs-", screens[1:2], map[string]string{"runs?status=failed": "[data-key] .bad"})
	b.do(chromedp.Click("[data-key] a"))
	b.shows("[data-tone=bad]", "declined; retry in")
	b.do(chromedp.Click("[data-run] .primary"), chromedp.Click("dialog .primary"))
	b.shows("[data-run] .said", "It repeats step:charge:1.")
	b.shows(".run-timeline", "attempt 2, repeated by a retry")
	b.fill("[name=signal]", "approved")
	b.fill("[name=value]", `"by Ann"`)
	b.do(chromedp.Click("[data-run] [type=submit]"))
	b.shows(".run-timeline", "by Ann")
	b.shows(".run-timeline", "18446744073709551615")
	checkViews(t, b, "run-", screens[1:3], map[string]string{eval[string](b, "location.hash.slice(1)"): ".run-timeline"})
	b.do(chromedp.Click("[data-run] .danger"), chromedp.Click("dialog .danger"))
	b.shows("[data-run] h2", "canceled")
}

// failInBranches fails after a race, whose loser compensates without a shield.
func failInBranches(run *workflow.Run, _ string) (int, error) {
	run.SetProgress(map[string]uint64{"done": 1<<64 - 1})
	once := workflow.Retries(1, 0)
	crash := func(*workflow.Attempt) (int, error) { panic("broken") }
	hang := func(a *workflow.Attempt) (int, error) {
		<-a.Done()
		return 0, a.Err()
	}
	_, _ = workflow.Step(run, "quote", crash, once)
	_, err := workflow.Race(run, workflow.Branches[int]{
		"pay": func(r *workflow.Run) (int, error) {
			return workflow.Step(r, "charge", hang, once, workflow.Key("card:7"), workflow.Timeout(100*time.Millisecond))
		},
		"hold": func(r *workflow.Run) (int, error) {
			_ = r.Sleep("hold", time.Hour)
			return workflow.Step(r, "release", crash)
		},
	})
	_, _ = workflow.Step(run, "void", func(*workflow.Attempt) (bool, error) { return true, nil }, workflow.Shield())
	return 0, err
}

func TestTimelineExplainsAFailureInBranches(t *testing.T) {
	b := newTab(t, startFailedRun(t, failInBranches))
	b.open("runs?status=failed", 1280, 860, "light")
	b.do(chromedp.Click("[data-key] a"))
	b.shows(".run-progress", "18446744073709551615")
	b.shows(`[data-branch="race 1/pay"]`, "charge card:7")
	b.shows(`[data-branch="race 1/pay"]`, "outcome unknown, step id")
	b.shows(`[data-tone=bad] [data-branch="race 1/hold"]`, "refused")
	// Retry first: once the page has scrolled, the sticky header may cover the button.
	b.do(chromedp.Click("[data-run] .primary"), chromedp.Click("dialog .primary"))
	b.shows("[data-run] [role=alert]", "step:void:1 has run after")
	b.do(chromedp.Click(".run-timeline summary"))
	b.shows(".run-timeline details", "failInBranches")
	b.do(chromedp.Click(".run-timeline summary"))
	b.fill("[name=signal]", "late")
	b.do(chromedp.Click("[data-run] [type=submit]"))
	b.shows(".run-inbox", "late true")
	checkViews(t, b, "branches-", screens[1:3], map[string]string{eval[string](b, "location.hash.slice(1)"): ".run-inbox"})
}
