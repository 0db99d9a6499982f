package pause_test

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/sim/simtime"
)

func TestSleep(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		if !pause.Sleep(ctx, 0) || !pause.Sleep(ctx, 40*time.Second) || time.Since(began) != 40*time.Second {
			t.Errorf("after %v", time.Since(began))
		}
		if pause.Sleep(ctx, time.Hour) || pause.Sleep(ctx, 0) || time.Since(began) != time.Minute {
			t.Errorf("after the end of the context: %v", time.Since(began))
		}
	})
}
