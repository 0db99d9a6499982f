//go:build process && !windows

package browser

import (
	"errors"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/workflow"
)

// startFailedRun serves a run that has failed. After a retry, it takes signals until it is canceled.
func startFailedRun(t *testing.T) string {
	n, err := node.New(node.Config{Name: "node-1", Bind: freeAddrs(t, 1)[0]})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	var attempts atomic.Int64
	checkout := workflow.New[string, int]("checkout")
	checkout.Handle(entity.NewHost(n, entity.WithStore(store.NewMemory())), func(run *workflow.Run, _ string) (int, error) {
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
	if err := errors.Join(n.Start(t.Context()), checkout.Start(t.Context(), n, oddKey, injection)); err != nil {
		t.Fatal(err)
	}
	_, _ = checkout.Result(t.Context(), n, oddKey) // waits for the failure
	server := httptest.NewServer(gateway.New(n, gateway.Config{}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestRunsCanBeRetriedSignaledAndCanceled(t *testing.T) {
	b := newTab(t, startFailedRun(t))
	b.open("entities?status=paused", 1280, 860, "light")
	b.shows("[data-runs]", "No run matches")
	checkViews(t, b, "runs-", screens[1:2], map[string]string{"entities?status=failed": "[data-key] .bad"})
	b.do(chromedp.Click("[data-key] a"))
	b.shows("[data-tone=bad]", "declined; retry in")
	b.do(chromedp.Click("[data-run] .primary"), chromedp.Click("dialog .primary"))
	b.fill("[name=signal]", "approved")
	b.fill("[name=value]", `"by Ann"`)
	b.do(chromedp.Click("[data-run] [type=submit]"))
	b.shows(".run-timeline", "by Ann")
	b.shows(".run-timeline", "18446744073709551615")
	checkViews(t, b, "run-", screens[1:3], map[string]string{eval[string](b, "location.hash.slice(1)"): ".run-timeline"})
	b.do(chromedp.Click("[data-run] .danger"), chromedp.Click("dialog .danger"))
	b.shows("[data-run] h2", "canceled")
}
