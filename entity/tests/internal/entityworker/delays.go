//go:build process && linux

package main

import (
	"errors"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/workflow"
)

const day = 24 * time.Hour

// serveDelays serves a counter that expires and has timers, and a workflow that waits. None ends during a test.
func serveDelays(host *entity.Host) {
	alarms := entity.New[Counter]("alarm", entity.Expire(30*day))
	ring := entity.NewMethod[int, int](alarms, "Bump")
	ring.Handle(host, add)
	entity.NewMethod[int, int](alarms, "Arm").Handle(host, func(ctx *entity.Context, c *Counter, by *int) (*int, error) {
		c.N += *by
		return &c.N, errors.Join(
			ring.SetTimer(ctx, "after", entity.After(7*day), new(10)),
			ring.SetTimer(ctx, "at", entity.At(time.Now().Add(7*day)), new(100)))
	})
	workflow.New[int, bool]("approval").Handle(host, func(run *workflow.Run, _ int) (bool, error) {
		_, signaled, err := workflow.Signal[int](run, "ok", workflow.Timeout(12*time.Hour))
		return signaled, err
	})
}
