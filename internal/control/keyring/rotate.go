package keyring

import (
	"cmp"
	"context"

	"github.com/meshnode/meshnode/rpc"
)

// Broadcast sends a request to all live members, and returns the reports of those that succeeded. The
// error names the first member that failed.
func Broadcast(ctx context.Context, c rpc.Caller, req *Request) (reports []Report, err error) {
	results, err := Method.Gather(ctx, c, req)
	for _, r := range results {
		if r.Err == nil {
			reports = append(reports, *r.Reply)
		} else {
			err = cmp.Or[error](err, rpc.Errorf(rpc.CodeOf(r.Err), "%s: %s", r.Peer, rpc.AsError(r.Err).Message))
		}
	}
	return reports, err
}

// Apply carries out one step on all members, and returns their reports. It chooses step.Ballot. After
// an error, the step may have reached some members, which is safe.
func Apply(ctx context.Context, c rpc.Caller, step Request) ([]Report, error) {
	reports, err := Broadcast(ctx, c, &Request{Op: List})
	if err != nil {
		return nil, err
	}
	for _, r := range reports {
		step.Ballot = max(step.Ballot, r.Ballot+1)
	}
	if reports, err = Broadcast(ctx, c, &Request{Op: Prepare, Ballot: step.Ballot}); err != nil {
		return nil, err
	}
	if err := Check(&step, reports); err != nil {
		return nil, err
	}
	reports, err = Broadcast(ctx, c, &step)
	if err = cmp.Or(err, Check(&step, reports)); err != nil { // a member may have joined or died meanwhile
		return nil, rpc.Errorf(rpc.CodeOf(err), "the step is incomplete, so run it again: %s", rpc.AsError(err).Message)
	}
	return reports, nil
}
