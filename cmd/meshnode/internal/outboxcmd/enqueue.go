package outboxcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
)

// Enqueue adds a call to the outbox of the node at --addr. If wait is set, it waits up to timeout
// for the result and prints it; otherwise it prints the call's ID.
func Enqueue(ctx context.Context, a *cli.App, req *outbox.EnqueueRequest, wait bool, timeout time.Duration) error {
	c, err := a.Dial(ctx)
	if err != nil {
		return cli.CallFailure(err, true)
	}
	defer c.Close()
	accepted, err := outbox.EnqueueMethod.Call(ctx, c, req)
	if err != nil {
		return cli.CallFailure(explainNoOutbox(err, a.Addr), rpc.NotExecuted(err))
	}
	if !wait {
		return a.Print(accepted, accepted.ID)
	}
	fmt.Fprintf(a.Stderr, "%s is persisted; waiting for its result\n", accepted.ID)
	out, err := outbox.AwaitMethod.Call(ctx, c, &outbox.AwaitRequest{ID: accepted.ID}, rpc.Timeout(timeout))
	if errors.Is(err, rpc.DeadlineExceeded) {
		why := ""
		if l, err := outbox.ShowMethod.Call(ctx, c, &outbox.ShowRequest{ID: accepted.ID}, rpc.Timeout(cli.PollTimeout)); err == nil && l.Reason != "" {
			why = " (" + l.Reason + ")"
		}
		return cli.Failf(rpc.DeadlineExceeded, "%s has not completed within %v%s and is still pending: 'meshnode outbox show %s --addr %s'", accepted.ID, timeout, why, accepted.ID, a.Addr)
	}
	if err != nil {
		return err
	}
	if out.Code != 0 {
		return cli.Failf(rpc.Code(out.Code), "%s is a dead letter: %s: %s", accepted.ID, rpc.Code(out.Code), out.Message)
	}
	reply := bodyJSON(out.Reply)
	return a.Print(struct {
		ID    string          `json:"id"`
		Reply json.RawMessage `json:"reply"`
	}{accepted.ID, reply}, string(reply))
}
