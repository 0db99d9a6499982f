package workflowrpc

import (
	"context"

	"github.com/meshnode/meshnode/internal/entityclient/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

// FindOpenRun returns the id of a run with the prefix that has not ended, or "" if there is none.
func FindOpenRun(ctx context.Context, c rpc.Caller, workflow, prefix string) (id string, _ error) {
	// The open statuses sort last. One range also finds a run that changes between them.
	req := entityrpc.FindRequest{Index: StatusIndex, From: new(Paused), KeyPrefix: prefix, Limit: 1}
	for {
		page, err := entityrpc.Find(workflow).Call(ctx, c, &req, rpc.Key(prefix))
		switch {
		case err != nil:
			return "", err
		case len(page.Entities) > 0:
			return page.Entities[0].Key, nil
		case page.Next == "":
			return "", nil
		}
		req.Cursor = page.Next
	}
}
