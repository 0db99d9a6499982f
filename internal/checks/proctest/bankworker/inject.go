package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// The bugs that can be injected.
const (
	// noDedup disables deduplication by removing the metadata that identifies a call.
	noDedup = "no-dedup"
	// earlyReceipt records a receipt before its call is persisted.
	earlyReceipt = "early-receipt"
)

// lateWrite is the time between an early receipt and the write of its call.
const lateWrite = 20 * time.Millisecond

var errUnknownBug = errors.New("unknown bug")

// injectBug applies the selected bug, if any, to the node's configuration.
func (w *bankWorker) injectBug(cfg *node.Config) error {
	switch w.o.bug {
	case "", earlyReceipt:
	case noDedup:
		cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			info.Metadata = nil
			return next(ctx, req)
		})
	default:
		return fmt.Errorf("%w: %s", errUnknownBug, w.o.bug)
	}
	return nil
}
