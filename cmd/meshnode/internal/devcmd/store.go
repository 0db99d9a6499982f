package devcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

const storeTimeout = 15 * time.Second

// storeArgs returns run's arguments for one of the given number of nodes.
func storeArgs(nodes int, dataDir string) []string {
	replicas := "3"
	if nodes < 3 {
		replicas = "1"
	}
	return []string{"--data-dir", dataDir, "--store", "builtin", "--store-replicas", replicas, "--store-replace-after", "10s"}
}

// startStore creates the store unless it exists, and waits until it accepts writes. c leads to a
// ready node, which therefore knows all of dev's processes and their data directories.
func startStore(ctx context.Context, c rpc.Caller) error {
	for created, deadline := false, time.Now().Add(storeTimeout); ; {
		method := admin.StoreInit
		if created {
			method = admin.StoreStatus
		}
		s, err := method.Call(ctx, c, &struct{}{}, rpc.Timeout(storeTimeout))
		if created = created || err == nil || errors.Is(err, rpc.AlreadyExists); err == nil {
			if s.Problem == "" {
				return nil
			}
			err = errors.New(s.Problem)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the store does not accept writes: %w", err)
		}
		if !pause.For(ctx, awaitInterval) {
			return ctx.Err()
		}
	}
}
