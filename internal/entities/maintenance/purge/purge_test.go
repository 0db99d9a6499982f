package purge

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

func TestRefusedKeyDoesNotStopAPrefix(t *testing.T) {
	var page []entityrpc.Summary
	for i := range entityrpc.PageSize - 1 {
		page = append(page, entityrpc.Summary{Key: fmt.Sprint("acme/", i)})
	}
	var deleted atomic.Int64
	p := Purge{
		PurgeRequest: entityrpc.PurgeRequest{Prefix: true},
		List:         func(context.Context, string) ([]entityrpc.Summary, error) { return page, nil },
		TakeBusy:     func() bool { return false },
		Delete: func(_ context.Context, key string) error {
			if key == "acme/0" {
				return rpc.Errorf(rpc.FailedPrecondition, "its parent waits")
			}
			deleted.Add(1)
			return nil
		},
	}
	_, err := p.Run(t.Context())
	if int(deleted.Load()) != len(page)-1 || !strings.Contains(fmt.Sprint(err), `but 1, such as "acme/0": its parent waits`) {
		t.Errorf("deleted %d of %d: %v", deleted.Load(), len(page), err)
	}
}
