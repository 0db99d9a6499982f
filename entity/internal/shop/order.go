package shop

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/workflow"
)

const (
	ordersPerTenant = 4 // at once
	confirmTimeout  = time.Second
	soldOut         = "sold out"
)

// The ids of an order's entries follow that of the order.
const (
	purchaseOffset = 1
	refundOffset   = 2
)

// Effect is a step's request to the outside world.
type Effect struct {
	Run  string `json:"run"`
	Step string `json:"step"`
	ID   string `json:"id"` // the step's id, by which a provider would recognize a repeated request
	// NotBefore is when the step is due, in Unix milliseconds, or 0.
	NotBefore int64 `json:"not_before"`
}

func runID(wallet string, order uint64) string { return fmt.Sprint(wallet, "/", order) }

// tenantOf returns the tenant of a key, a user or a run.
func tenantOf(key string) string {
	tenant, _, _ := strings.Cut(key, "/")
	return tenant
}

func (h *handlers) serveOrders(host *entity.Host) {
	tenant := func(r request) string { return tenantOf(r.To) }
	h.orders.Handle(host, h.runOrder, workflow.Limit(tenant, workflow.Limits{Concurrency: ordersPerTenant}))
}

// runOrder either ships what it has bought, or refunds it.
func (h *handlers) runOrder(run *workflow.Run, r request) (string, error) {
	buy := func(name string, id uint64, count int) error {
		_, err := workflow.Call(run, name, h.buy, path.Dir(run.ID()), &request{ID: id, To: r.To, Amount: r.Amount, Count: count}, workflow.Shield())
		return err
	}
	if err := buy("buy", r.ID+purchaseOffset, 1); err != nil {
		if strings.Contains(err.Error(), soldOut) {
			return soldOut, nil
		}
		return "", err
	}

	charged, confirmed, err := h.collect(run, r)
	if err != nil && !errors.Is(err, workflow.ErrCanceled) {
		return "", err
	}
	if !confirmed {
		return "refunded", buy("refund", r.ID+refundOffset, -1)
	}
	_, err = h.step(run, "ship", charged+int64(r.DelayMs), workflow.Shield())
	return "shipped", err
}

// collect charges the card, and waits for the order's delay and the user's confirmation.
func (h *handlers) collect(run *workflow.Run, r request) (charged int64, confirmed bool, err error) {
	if h.Release.Number > 1 && run.Patched("screen") {
		if _, err := h.step(run, "screen", 0); err != nil {
			return 0, false, err
		}
	}
	if charged, err = h.step(run, "charge", 0); err != nil {
		return 0, false, err
	}
	if err := run.Sleep("pack", r.delay()); err != nil {
		return 0, false, err
	}
	first, err := workflow.Race(run, workflow.Branches[bool]{
		"confirmed": func(run *workflow.Run) (bool, error) {
			_, ok, err := workflow.Signal[bool](run, "confirm")
			return ok, err
		},
		"abandoned": func(run *workflow.Run) (bool, error) { return false, run.Sleep("patience", confirmTimeout) },
	})
	return charged, first.Value && err == nil, err
}

func (h *handlers) step(run *workflow.Run, name string, notBefore int64, opts ...workflow.OpOption) (int64, error) {
	id := run.ID()
	return workflow.Step(run, name, func(a *workflow.Attempt) (int64, error) {
		return h.Perform(Effect{Run: id, Step: name, ID: a.ID, NotBefore: notBefore}), nil
	}, opts...)
}
